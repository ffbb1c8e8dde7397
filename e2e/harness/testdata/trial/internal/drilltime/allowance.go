package drilltime

import (
	"os"
	"time"
)

// A short run gets the allowance of testsize.Deadline. That package would link package testing.
func init() {
	if os.Getenv("CONCLAVE_TEST_FULL") == "" {
		Allowance = 30 * time.Second
	}
}
