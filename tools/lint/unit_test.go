package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Without the rest of /proc, Go lets 128 connections wait in place of 4,096, and the metric
// process_start_time_seconds is missing.
func TestUnitShowsTheLimitsOfTheSystem(t *testing.T) {
	unit, err := os.ReadFile(filepath.Join(root(t), "deploy/systemd/conclave.service"))
	if err != nil {
		t.Fatal(err)
	}
	if regexp.MustCompile(`(?m)^ProcSubset=pid`).Match(unit) {
		t.Error("the unit hides /proc/sys/net/core/somaxconn and /proc/stat")
	}
}
