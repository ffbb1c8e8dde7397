package scenarios_test

import (
	"flag"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// The tests mostly wait for retries, so more of them run concurrently, with shorter pauses.
func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "12")
	secretsync.Retries.First = 100 * time.Millisecond
	m.Run()
}
