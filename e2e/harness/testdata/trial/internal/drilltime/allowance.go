package drilltime

import (
	"os"
	"time"
)

// A test that shares its machine gets testsize.Allowance. That package would link package testing.
func init() {
	if os.Getenv("CONCLAVE_TEST_ALONE") == "" {
		Allowance = 30 * time.Second
	}
}
