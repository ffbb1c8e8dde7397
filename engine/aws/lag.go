package aws

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// settling is how long IAM may not show something new. AWS guarantees no time, and usually needs
// seconds.
const settling = 2 * time.Minute

// absent returns nil if IAM's "not found" can be believed for what was created at a Unix time.
func absent(call *engine.Call, created int64) error {
	return engine.Absent(call, time.Unix(created, 0), settling, "IAM")
}

// catchUp repeats a change while it fails with a code that a lagging IAM would cause. It stops
// before an attempt's deadline, so that a lasting error keeps its message.
func catchUp(ctx context.Context, code string, change func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 7*time.Second)
	defer cancel()
	pauses := backoff.Pauses{First: 100 * time.Millisecond, Max: time.Second}
	for failures := 1; ; failures++ {
		if err := change(); !aws.HasCode(err, code) || !sleep.For(ctx, pauses.After(failures)) {
			return err
		}
	}
}
