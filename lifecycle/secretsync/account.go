package secretsync

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// sampled is the number of copies that checkAccount looks for.
const sampled = 8

// checkAccount rejects credentials that find none of the existing copies. The sync would take those
// for deleted, and drop them from all reports while they stay readable.
func (c *scope) checkAccount(ctx context.Context, call *engine.Call) error {
	before, err := load(c.tx, c.Name)
	if !c.kind().PerAccount || err == nil && before.identity() == c.identity() {
		return nil
	}
	sample, err := c.sample()
	if err != nil || len(sample) == 0 {
		return err
	}
	_, err = engine.Ask(ctx, call, "account", func(ctx context.Context) (*conclavev1.Nothing, error) {
		return new(conclavev1.Nothing), c.findAny(ctx, sample)
	})
	return err
}

// identity changes with the settings that select an account.
func (y Sync) identity() string {
	d := y.Settings.Destination
	return copies.Digest(d.Url, d.ClientId, d.RoleArn)
}

// sample returns some copies that were written with the tag of the sync.
func (c *scope) sample() (found []copies.Record, _ error) {
	for path, x := range c.tx.View.Scan(copies.Prefix, "") {
		if x.Gone || x.Owner != "" && x.Owner != c.Name {
			continue
		}
		r, err := copies.Load(c.tx, strings.TrimPrefix(path, copies.Prefix))
		if err != nil {
			return nil, err
		}
		if r.Owner == c.Owner && r.RemoteId != "" {
			found = append(found, r)
		}
		if len(found) == sampled {
			break
		}
	}
	return found, nil
}

// findAny fails unless the store has one of the copies. It needs no keys.
func (c *scope) findAny(ctx context.Context, sample []copies.Record) error {
	l, err := c.store.connect(c.tx.View.Namespace(), c.Sync)
	if err != nil {
		return err
	}
	defer l.connection.Close()
	ctx, cancel := context.WithTimeout(ctx, planTime)
	defer cancel()
	var failure error
	for _, r := range sample {
		if remote, err := l.readPatiently(ctx, r.Name, r.RemoteVersion); err != nil {
			failure = err
		} else if remote != nil && remote.ID == r.RemoteId {
			return nil
		}
	}
	if failure != nil {
		return c.unreadable(failure)
	}
	return fault.New(fault.Precondition, "these credentials do not find the existing copies, such as %s; for another account, "+
		"add a sync with another name; if the copies were deleted, remove the sync and run 'conclave sync forget'", sample[0].RemoteId)
}
