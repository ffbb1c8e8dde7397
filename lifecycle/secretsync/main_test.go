package secretsync

import (
	"flag"
	"testing"
	"time"
)

// The tests mostly wait for retries, so more of them run concurrently, with shorter pauses.
func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "12")
	retries.First = 100 * time.Millisecond
	m.Run()
}
