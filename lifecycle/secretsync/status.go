package secretsync

import (
	"context"
	"path"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func (s *Store) status(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.SyncStatus, error) {
	y, err := load(state.Whole(call.Tx), call.Path)
	if err != nil {
		return nil, err
	}
	c, err := s.inspect(call, y)
	if err != nil {
		return nil, err
	}
	found, err := c.survey()
	if err != nil {
		return nil, err
	}
	out := &conclavev1.SyncStatus{
		Name: y.Name, Sync: proto.CloneOf(y.Settings), Location: y.Location(), WrittenBy: y.Author.Name, NotCovered: c.notCovered(found),
		Written: inventory.Stamp(engine.UnixTime(y.Author.Time)), Checked: inventory.Stamp(engine.UnixTime(y.Checked)),
	}
	out.Sync.Path, out.Sync.Destination.Secret = path.Join(c.mountPath, y.Directory), ""
	if y.Settings.Destination.IdentityToken {
		out.Issuer, out.Subject, _ = idtoken.FederatedIdentity(c.tx.View, y.client()) // the copies show the error
	}
	if out.Copies, err = c.count(found); err != nil {
		return nil, err
	}
	out.State, out.Detail = c.summarize(found, out.Copies)
	return out, nil
}

// count returns the number of copies in each state. A secret without a record is one pending copy.
func (c *scope) count(found *survey) (map[string]uint32, error) {
	counts, recorded := map[string]uint32{}, map[string]bool{}
	for id, key := range copies.OfSync(c.tx.View, c.Name) {
		r, err := copies.Load(c.tx, id)
		if err != nil {
			return nil, err
		}
		status, _ := r.Status(c.tx.View)
		if c.Removal != nil && status != copies.Failed {
			status = copies.Pending
		}
		counts[status]++
		recorded[key] = true
	}
	for _, name := range found.selected {
		if !recorded[c.Mount+name] && c.Removal == nil {
			counts[copies.Pending]++
		}
	}
	return counts, nil
}

func (c *scope) summarize(found *survey, counts map[string]uint32) (summary, detail string) {
	switch {
	case c.Removal != nil:
		return "removing", ""
	case c.SuspendedBy != "":
		return "stopped", haltOf(c.SyncRecord)
	case c.stopped != "":
		return "stopped", c.stopped
	case found.denied():
		return "stopped", whyPermission + "; grant it, or run 'conclave sync create' again"
	case c.Paused != "":
		return "paused", c.Paused
	case counts[copies.Blocked]+counts[copies.Drifted]+counts[copies.Conflict]+counts[copies.Failed] > 0:
		return "degraded", ""
	case counts[copies.Pending] > 0 || c.Checked == 0:
		return "syncing", ""
	}
	return "current", ""
}
