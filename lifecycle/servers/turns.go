package servers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	turnTime = 2 * time.Minute
	failed   = "failed"
)

func epochOf(v *state.View) string { return fmt.Sprint(v.Revision().Epoch) }

// turnHolder returns the ID of the server that has an app's turn, or "".
func (r *request) turnHolder(tx *state.Tx, app string) (string, error) {
	t, err := state.Read(tx, turnsPrefix+app, new(peerv1.TurnRecord))
	if err != nil || t.Epoch != epochOf(tx.View) || t.Expires-tx.Older(turnsPrefix+app) <= r.call.Now.Unix() {
		return "", err
	}
	return t.Server, nil
}

// isHolding reports whether a server has failed with versions that are still the newest. A failure
// after a local edit has no such versions, and holds nobody.
func isHolding(v *state.View, x *peerv1.ServerRecord) bool {
	for secret, version := range x.Attempted {
		if newest := v.Index(secret); newest == nil || int64(newest.Version) != version {
			return false
		}
	}
	return x.Server.Result == failed && len(x.Attempted) > 0
}

func holding(v *state.View, prefix string) (all []*peerv1.ServerRecord, err error) {
	for path, index := range v.Scan(prefix, "") {
		if index.Version == 0 {
			continue
		}
		x, err := state.Read(v.Begin(false), path, new(peerv1.ServerRecord))
		if err != nil {
			return nil, err
		}
		if isHolding(v, x) {
			all = append(all, x)
		}
	}
	return all, nil
}

func (s *Store) turn(ctx context.Context, call *engine.Call, in *conclavev1.TurnRequest) (*conclavev1.Turn, error) {
	r, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	x, err := r.ownServer()
	if err = cmp.Or(err, engine.CheckLine("detail", in.Detail, maxText)); err != nil {
		return nil, err
	}
	holder, err := r.turnHolder(r.tx, r.id)
	switch {
	case err != nil:
		return nil, err
	case in.Result == "":
		return r.takeTurn(x, holder)
	case !slices.Contains([]string{"ok", failed, "already-failing"}, in.Result):
		return nil, fault.New(fault.Invalid, "result must be ok, failed or already-failing")
	case holder == x.Server.Id:
		// An empty record, unlike none, conflicts with a request that began before this turn.
		r.tx.Put(turnsPrefix+r.id, new(engine.Record))
	}
	x.Applied, x.Began = cmp.Or(x.Began, call.Now.Unix()), 0
	call.Audit("restart_result", in.Result)
	if x.Server.Result, x.Server.Detail, x.Server.Finished = in.Result, in.Detail, timestamppb.New(call.Now); in.Result != failed {
		x.Attempted = nil
	}
	return new(conclavev1.Turn), r.saveServer(x)
}

// changesFor returns the newest versions that a server does not run with, and whether a value that
// it runs with is dead.
func (r *request) changesFor(x *peerv1.ServerRecord) (behind map[string]int64, urgent bool, err error) {
	v := r.tx.View
	running, err := readers.ConfirmedBy(v, x.Server.Id)
	caches, failure := cachesBelow(v, cachesPrefix+r.id+"/"+x.Server.Id+"/", r.call.Now)
	if err = cmp.Or(err, failure); err != nil {
		return nil, false, err
	}
	if len(caches) > 0 { // after a boot, it runs with its cache before it confirms anything
		last := slices.MaxFunc(caches, func(a, b Cache) int { return a.Cache.CheckedIn.AsTime().Compare(b.Cache.CheckedIn.AsTime()) })
		for secret, cached := range last.Secrets {
			running[secret] = cmp.Or(running[secret], cached.Lowest)
		}
	}
	behind = map[string]int64{}
	for secret, version := range running {
		switch newest := v.Index(secret); {
		case newest == nil:
		case version == 0:
			item, failure := r.Inventory.FindKey(r.unguarded(), r.call.Now, secret)
			rotated := item != nil && item.Kind != engine.KindSecret && !item.Alternates && item.Made.Unix() > x.Applied
			urgent, err = urgent || rotated, cmp.Or(err, failure)
		case version < newest.Version:
			dead, failure := r.isUrgentToReplace(secret, version)
			behind[secret], urgent, err = int64(newest.Version), urgent || dead, cmp.Or(err, failure)
		}
	}
	return behind, urgent, err
}

func (r *request) takeTurn(x *peerv1.ServerRecord, holder string) (*conclavev1.Turn, error) {
	behind, urgent, err := r.changesFor(x)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.Turn{Urgent: urgent}
	renews, holds := holder == x.Server.Id, isHolding(r.tx.View, x)
	if !out.Urgent && !renews {
		if out.Reason, err = r.obstacle(holder, holds, behind); out.Reason != "" || err != nil {
			return out, err
		}
	}
	if out.Granted = true; !renews && !holds {
		x.Attempted, x.Server.Result, x.Server.Detail, x.Server.Finished = behind, "", "", nil
		x.Began = r.call.Now.Unix()
		err = r.saveServer(x)
	}
	r.call.Audit("turn", "granted")
	if out.Urgent && !renews {
		return out, err
	}
	next := &peerv1.TurnRecord{Server: x.Server.Id, Expires: r.call.Now.Add(turnTime).Unix(), Epoch: epochOf(r.tx.View)}
	return out, cmp.Or(err, state.Write(r.tx, turnsPrefix+r.id, next, 0))
}

// obstacle says why a server must wait. One that holds the others can try again.
func (r *request) obstacle(holder string, holds bool, behind map[string]int64) (string, error) {
	if holder != "" {
		other, err := state.Read(r.unguarded(), r.serverPath(holder), new(peerv1.ServerRecord))
		return cmp.Or(other.Server.GetHost(), holder) + " is restarting", err
	}
	others, err := holding(r.tx.View, r.serverPath(""))
	for _, other := range others {
		for secret := range other.Attempted {
			if behind[secret] != 0 && !holds {
				return "the new value failed on " + cmp.Or(other.Server.Host, other.Server.Id) + "; store another value, or repeat 'conclave adopt' there", nil
			}
		}
	}
	return "", err
}

// isUrgentToReplace reports whether a replaced version may no longer work, or has a leaked value
// while the newest version has none.
func (r *request) isUrgentToReplace(secret string, version uint32) (bool, error) {
	if version == 0 || version >= r.tx.View.Index(secret).Version {
		return false, nil
	}
	item, err := r.Inventory.FindKey(r.unguarded(), r.call.Now, secret)
	if item == nil || err != nil {
		return false, err
	}
	status, err := inventory.StatusOf(r.unguarded(), r.call.Now, item, version, "")
	fixesLeak := status.HasLeaked() && item.Compromised == nil
	isRejected := status.Validity == inventory.ProvenRevoked || status.Retired || status.Superseded
	return fixesLeak || isRejected, err
}
