// Package hold lets a cluster serve operators alone until one of them confirms its state.
//
// After a restore, or the recovery of a lost majority, the state is that of an earlier time: people
// who were shut out since may have their rights again, and accounts at other systems may have
// changed. So nobody else is served, and nothing is changed outside of the cluster, until an
// operator has looked.
package hold

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// path lies beside the mounts, and so a change of it is marked with theirs, see state.Marks: calls
// learn from the mark that nothing has changed, without a look at the record. It also moves the
// fence of rights, which writes are guarded by.
const path = mount.TablePath + "-held"

// confirmedPath changes the same mark when a hold in the open area begins or ends.
const confirmedPath = mount.TablePath + "-confirmed"

// Restoring holds the sum of the archive while its restore into an empty cluster is under way. One
// that was broken off goes on with the same archive, and cannot be confirmed before: it shuts out
// last whom the archive still lets in.
const Restoring = "core/restore"

var errRestoring = fault.New(fault.Precondition, "the restore is not finished: run it again with the same snapshot, or start over with a new cluster")

// Put holds the cluster from the commit of the transaction on. Why says what has happened, and who
// did it; notes are for whoever confirms.
func Put(tx *state.Tx, why string, now time.Time, notes ...string) error {
	root := tx.In(tx.Root())
	return state.Write(root, path, &peerv1.HoldRecord{Why: why, Since: now.Unix(), Notes: notes}, 0)
}

// PutOpen is Put for a cluster that may be a follower, which cannot write replicated records. The
// reason of an earlier hold in the open area is kept.
func PutOpen(tx *state.Tx, why string, now time.Time) error {
	tx.Put(confirmedPath, new(engine.Record))
	if _, already := tx.Open(state.OpenHeld); already {
		return nil
	}
	record, err := proto.Marshal(&peerv1.HoldRecord{Why: why, Since: now.Unix()})
	tx.PutOpen(state.OpenHeld, record)
	return err
}

func held(root *state.View) bool {
	_, recovered := root.Open(state.OpenHeld)
	return recovered || root.RevisionOf(path) != 0
}

// Of returns why the cluster is held, nil if it is not. The view may be of any namespace.
func Of(v *state.View) *peerv1.HoldRecord {
	root, _ := v.In("")
	if !held(root) {
		return nil
	}
	if b, recovered := root.Open(state.OpenHeld); recovered {
		r := new(peerv1.HoldRecord)
		if proto.Unmarshal(b, r) == nil {
			return r
		}
	}
	r, err := state.Read(root.Begin(false), path, new(peerv1.HoldRecord))
	if err != nil {
		return &peerv1.HoldRecord{Why: "the record of the restore or recovery cannot be read"} // held all the same
	}
	return r
}

// Alarms is what 'conclave operator status' says of it.
func Alarms(v *state.View) []string {
	if r := Of(v); r != nil {
		return []string{r.Why + ": only operators are served until 'conclave operator confirm'"}
	}
	return nil
}

// Gate refuses callers while the cluster is held. Its zero value is ready.
type Gate struct{ last atomic.Pointer[seen] }

// seen is what a state with such marks says.
type seen struct {
	epoch, mark uint64
	held        bool
}

// Held reports whether the cluster is held in a state, by the view of its root namespace.
func (g *Gate) Held(root *state.View) bool {
	epoch, mark := root.Revision().Epoch, root.Marks()[state.Mounts]
	if last := g.last.Load(); last != nil && last.epoch == epoch && last.mark == mark {
		return last.held
	}
	now := &seen{epoch, mark, held(root)}
	g.last.Store(now)
	return now.held
}

// ErrHeld refuses all but operators.
var ErrHeld = fault.New(fault.Precondition,
	"the cluster was restored or has lost writes, and serves only operators until one reviews it and runs 'conclave operator confirm'; try again after that")

// Admit lets operators pass: their certificates and tokens that permit everything. What an auth
// method says now, or an entity has, is what the confirmation is about.
func (g *Gate) Admit(root *state.View, c *access.Caller, certificate *x509.Certificate) error {
	switch {
	case !g.Held(root):
		return nil
	case access.IsCertificate(c.Record):
		if who, err := ca.Identify(certificate); err == nil && who.Role == ca.Operator {
			return nil
		}
	case c.Namespace == "" && c.Record != "" && slices.Contains(c.Policies, access.Root):
		return admitRootToken(root, c.Record)
	}
	return ErrHeld
}

var errEarlierRootToken = fault.New(fault.Precondition, "the nodes had different histories, and one of them may have revoked this root token; "+
	"until 'conclave operator confirm', use an operator certificate, or a new token from 'conclave operator generate-root'")

// admitRootToken rejects the tokens that the other side of a divergence may have revoked.
func admitRootToken(root *state.View, record string) error {
	if s := root.State(); IsForDivergence(s) && root.RevisionOf(record) <= cluster.DivergenceRevision(s) {
		return errEarlierRootToken
	}
	return nil
}

// Open refuses routes that need no identity but those that operate the cluster or a namespace.
func (g *Gate) Open(root *state.View, t *mount.Target) error {
	if !g.Held(root) || t.Mount.BuiltIn && !t.Route.Vault.Bearer && !t.Route.IsLogin() {
		return nil
	}
	return ErrHeld
}

var recordKinds = engine.Declare(engine.RestoreNever, path, confirmedPath, Restoring+"*")

// Domain has the routes by which operators look and confirm. Resume starts what a restore has
// paused, in the transaction that confirms. OtherQuorum is cluster.Node.OtherQuorum, or nil.
func Domain(
	mounts *mount.Router, resume func(*state.Tx, time.Time) error, lost func(*state.Tx) (*conclavev1.LostWrites, error), otherQuorum func() []string,
) domain.Domain {
	release := func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
		tx := state.Whole(call.Tx)
		if otherQuorum != nil && IsForDivergence(tx.View.State()) {
			if others := otherQuorum(); len(others) > 0 {
				return nil, errTwoQuorums(others)
			}
		}
		if err := confirm(tx); err != nil {
			return nil, err
		}
		return new(conclavev1.Nothing), resume(tx, call.Now)
	}
	c := &comparison{mounts, lost}
	return domain.Domain{Records: recordKinds, Sys: engine.Administering(impact.Grants, domain.ForOperators(
		engine.Handle(engine.Read, "hold", "read whether access is restricted to operators, and what needs review", c.read).ByLeader().Affecting(impact.Use),
		engine.Handle(engine.Read, "lost-writes/check", "test stored credentials and leases against their external systems", c.check).ByLeader().Affecting(impact.Use),
		engine.Handle(engine.Write, "hold/confirm", "confirm a restore and resume serving all clients", release),
	)...)}
}

func (c *comparison) read(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.HoldResponse, error) {
	v := state.Whole(call.Tx).View
	out := new(conclavev1.HoldResponse)
	r := Of(v)
	if r == nil {
		return out, nil
	}
	out.Held, out.Why, out.Notes, out.Since = true, r.Why, r.Notes, timestamppb.New(time.Unix(r.Since, 0))
	for in := range v.Namespaces() {
		out.Policies += uint64(in.Count(access.PoliciesPrefix))
		out.Entities += uint64(in.Count("core/entities/"))
		out.Tokens += uint64(in.Count(token.Prefix))
		out.Leases += uint64(in.Count(mount.Leases))
		out.ChangesOutside += uint64(in.Count(mount.Intents))
		table, err := state.Read(in.Begin(false), mount.TablePath, new(peerv1.MountTable))
		if err != nil {
			return nil, err
		}
		for _, e := range table.Entries {
			if strings.HasPrefix(e.Mount.Path, mount.Auth) {
				out.AuthMethods++
			}
		}
	}
	lost, err := c.lost(v.Begin(false))
	if err != nil {
		return nil, err
	}
	differences, err := c.targets(ctx, call, v)
	out.Notes, out.NotCovered = slices.Concat(lost.Unknown, out.Notes, lost.Notes, differences), notCovered
	return out, err
}

// errTwoQuorums keeps an operator from confirming whichever side their client reaches first.
func errTwoQuorums(others []string) error {
	return fault.New(fault.Precondition, "another history also has a quorum, with %s; a confirmation here would discard it. "+
		"Read the alarm in 'conclave operator status', stop the nodes of the history that you discard, and confirm the other one a few seconds later", strings.Join(others, ", "))
}

func confirm(tx *state.Tx) error {
	if _, restoring, err := tx.Get(Restoring); err != nil || restoring {
		return cmp.Or(err, error(errRestoring))
	}
	if _, recovered := tx.Open(state.OpenHeld); recovered {
		tx.Put(confirmedPath, new(engine.Record))
		tx.PutOpen(state.OpenHeld, nil)
	}
	if _, there, err := tx.Get(path); err != nil || !there {
		return err
	}
	tx.Delete(path)
	return nil
}
