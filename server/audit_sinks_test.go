package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestSinksCannotReachTheCheckpointFile(t *testing.T) {
	t.Parallel()
	for file, rejected := range map[string]bool{"/logs/n1/checkpoint": true, "/logs-2/checkpoint": false, "": false} {
		c := &Config{DataDir: "/data", AuditSinkDir: "/logs", Audit: &Audit{CheckpointFile: file}}
		_, problems := c.checkSinks()
		if got := fmt.Sprint(errors.Join(problems...)); strings.Contains(got, "outside audit_sink_dir") != rejected {
			t.Errorf("%q: got %s", file, got)
		}
	}
}
