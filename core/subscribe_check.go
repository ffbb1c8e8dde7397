package core

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

var errNotPushed = fault.New(fault.Precondition, "the path is not a stored secret, so it cannot be subscribed to")

// isPushed reports whether a route only returns a stored secret. A subscription runs no other.
func isPushed(t *mount.Target) bool {
	return t.Route.Reveals != nil && !t.Route.Issues &&
		(t.Mount.Engine.Type == "kv" || t.Mount.Engine.Type == "kv-v1" || strings.HasPrefix(t.Route.Pattern, "static-cred"))
}

// candidate is a subscribed secret as one state has it.
type candidate struct {
	*subscribed
	mount, mountType, name string
	record                 string
	op                     Op
	tag                    []byte
	exists                 bool
}

func (c *candidate) update() *conclavev1.SecretUpdate {
	u := &conclavev1.SecretUpdate{Path: c.Path, ApiPath: c.ApiPath}
	if c.mount != "" {
		u.Mount, u.MountType, u.ReadPath = c.mount, c.mountType, c.op.Path
	}
	return u
}

// check authorizes one secret, and queues its read if the client lacks the current value.
func (r *round) check(ctx context.Context, shared *attempt, in *state.Chain, x *subscribed) error {
	core := r.call.core
	c := core.locate(shared.tx.View, x)
	one := &call{core: core, request: r.call.request.standingRead(c.op), began: time.Now(), identity: r.call.identity}
	one.recorded.from = shared.from
	a := &attempt{call: one, tx: shared.tx, now: shared.now, from: shared.from}
	err := one.authorizeSubscribed(a, c)
	if closesStream(err) {
		return err
	}
	if c.record != "" {
		r.nextPaths[c.record] = c.op.Path
	}
	x.denied = fault.Is(err, fault.Denied)
	current := err == nil && bytes.Equal(c.tag, x.Tag)
	// A stream pays once for each secret that it does not resume, and always for its first.
	if !x.charged && (!current && err != errNotPushed || x == r.wanted[0]) {
		one.request.standing = false
		if exceeded := one.charge(a, in); exceeded != nil {
			r.dependencies.Within(max(fault.From(exceeded).After, time.Second))
			err = exceeded
		}
	}
	switch x.charged = one.quotaErr == nil; {
	case err != nil:
		if r.report(c, err) && err != errNotPushed {
			r.audited = true
			one.noteMounts(a.tx.View)
			return one.auditResponse(ctx, &attempt{err: err}, 0)
		}
	case current:
		r.followTargets(x)
	default:
		r.unread = append(r.unread, c)
	}
	return nil
}

// isDenied reports whether the caller may read none of the secrets. It changes no field of s.
func (s *subscription) isDenied(c *call, a *attempt) bool {
	for _, x := range s.wanted {
		found := c.core.locate(a.tx.View, x)
		c.request.Ops[0] = found.op
		if !fault.Is(c.authorizeSubscribed(a, found), fault.Denied) {
			return false
		}
	}
	return true
}

// locate finds the mount of a secret, and the read that returns it.
func (c *Core) locate(v *state.View, x *subscribed) *candidate {
	found := &candidate{subscribed: x, op: Op{Verb: engine.Read, Path: x.Path, Input: new(conclavev1.CallRequest)}}
	if engine.CheckPath(x.Path) != nil {
		return found
	}
	m, rest := c.mounts.Of(v, x.Path)
	if m == nil {
		return found
	}
	found.mount, found.mountType = strings.TrimSuffix(strings.TrimSuffix(x.Path, rest), "/"), m.Engine.Type
	if name, isData := reference.NameInMount(rest, x.ApiPath); m.Engine.Type == "kv" && isData {
		found.name, found.op.Path = name, strings.TrimSuffix(found.mount+"/data/"+name, "/")
		found.op.Input = &conclavev1.GetRequest{Mount: found.mount, Path: name}
	}
	return found
}

// authorizeSubscribed sets the candidate's tag if the caller may have its value pushed.
func (c *call) authorizeSubscribed(a *attempt, x *candidate) error {
	v, op := a.tx.View, &c.request.Ops[0]
	if err := engine.CheckPath(x.Path); err != nil {
		return err
	}
	t, found := c.core.mounts.Resolve(v, op.Verb, op.Path, op.fits)
	pushed := found && isPushed(&t)
	err := c.permit(a, t, found, op)
	switch {
	case closesStream(err):
		return err
	case x.mount == "" || err != nil && !c.identity.ACL.Reaches(a.from+x.mount, a.now):
		x.mount, x.mountType = "", "" // a caller without access must not learn what is mounted
		return fault.Wrap(err, fault.Denied, "%s", reference.NoAccess)
	case !pushed:
		return errNotPushed
	case err != nil:
		return err
	case c.hasLimitedUses():
		err = errLimitedUses
	default:
		err = c.checkWatchable(v, a.now, &t, op)
	}
	if err != nil && x.mountType != "kv" { // the client's own read can spend a use or an approval
		return errNotPushed
	}
	if err := cmp.Or(err, t.CheckHold(v), engine.CheckPath(op.Path)); err != nil {
		return err
	}
	// The tag covers the caller, so each credential has an audited read of each value that it
	// follows. Nodes of 0.7.0 compute the same tag, which includes "true".
	record := t.Mount.Prefix + t.Route.Reveals.Record + t.Rest
	revision := v.RevisionOf(record)
	x.record, x.exists = record, revision != 0
	x.tag = c.core.hash(fmt.Appendf(nil, "subscription %s %d %d true %s %s",
		state.Cluster(v.State()), v.Revision().Epoch, revision, c.identity.ID, record))[:16]
	return nil
}
