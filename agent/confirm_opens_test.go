package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// Each change of a file cost the cluster a report that it was unread, and another moments later.
func TestReportWaitsBrieflyForAnOpen(t *testing.T) {
	t.Parallel()
	with := func(u use, step string) status {
		return status{map[string]use{"secret/data/db": u}, &conclavev1.ProgramReport{State: step}}
	}
	old, opened := with(use{version: 1}, ""), with(use{version: 2}, turn.Updating)
	unread, restoring := with(use{version: 2, unread: true}, turn.Updating), with(use{version: 2, unread: true}, turn.Restoring)
	for name, c := range map[string]struct {
		last, want status
		later      *status
		exits      bool
		waits      bool
	}{
		"the program opens the file": {last: old, later: &opened, want: opened},
		"it never does":              {last: old, want: unread, waits: true},
		"it fails":                   {last: old, later: &restoring, want: restoring},
		"it exits":                   {last: old, exits: true, want: unread},
		"the cluster knows already":  {last: unread, later: &opened, want: unread},
		"the first report":           {later: &opened, want: unread},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, began := &feed{statuses: make(chan status, 1)}, time.Now()
			if c.later != nil {
				f.statuses <- *c.later
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.exits {
				cancel()
			}
			if got := f.awaitOpens(ctx, unread, c.last); !got.equal(c.want) || (time.Since(began) > 0) != c.waits {
				t.Errorf("%s: reports %v after %v, want %v", name, got, time.Since(began), c.want)
			}
		})
	}
}
