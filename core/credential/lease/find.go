package lease

import (
	"cmp"
	"context"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errNone = fault.New(fault.NotFound, "lease not found: it has expired, was revoked, or never existed")

// errOutOfReach reads like errNone, and is for a lease that is or may be there.
var errOutOfReach = fault.New(fault.NotFound, "%s", errNone.Msg)

// found is a lease in its namespace.
type found struct {
	tx *state.Tx
	at string
	// r is nil for a lease that is ending.
	r      *peerv1.LeaseRecord
	ending *intent.Ending
}

func (f *found) holder() token.Holder {
	if f.ending != nil {
		return token.Holder{Name: f.ending.Holder, Origin: f.ending.Origin}
	}
	return token.HolderOf(f.tx.View.Index(f.at))
}

// findActive is find for a lease that has not ended.
func (s *Store) findActive(ctx context.Context, call *engine.Call, id string) (*found, error) {
	f, err := s.find(ctx, call, id)
	switch {
	case err != nil:
		return nil, err
	case f.ending != nil:
		failure, waiting, err := s.causeOf(f.tx.View, f.ending)
		if err != nil {
			return nil, err
		}
		return nil, fault.New(fault.NotFound, "lease not found: it is ending, and its credentials are not revoked yet: %s", cmp.Or(failure, waiting, queued))
	case isRevoked(f.tx, f.at) || !s.lasts(f, call.Now):
		return nil, errNone
	}
	return f, nil
}

// find returns the lease of an id, which begins with the path that gave it: with namespaces below
// this one, if the path did. If it lies there, or its mount is at another path now, who does not
// hold it needs the right to make the same call where it is, or it is as if there was none.
func (s *Store) find(ctx context.Context, call *engine.Call, id string) (*found, error) {
	if id == "" || len(id) > 2*engine.MaxPath {
		return nil, fault.New(fault.Invalid, "lease_id must be specified")
	}
	tx := state.Whole(call.Tx)
	tx, way, err := s.enter(tx, id)
	if fault.Is(err, fault.NotFound) && mayCallAt(ctx, call, way, id, id) {
		return nil, errOutOfReach // others do not learn that there is such a namespace
	}
	if err != nil {
		return nil, err
	}
	f := &found{tx: tx}
	if f.at, f.ending, err = s.locate(tx.View, id[len(way):]); err != nil {
		return nil, err
	}
	if now := s.idOf(tx.View, f.at); way != "" || now != id {
		own, _ := s.tokens.Holder(tx.View, access.CallerOf(ctx))
		if f.holder() != own && !mayCallAt(ctx, call, way, id, now) {
			return nil, errOutOfReach
		}
	}
	if f.ending == nil {
		f.r, err = state.Read(tx, f.at, new(peerv1.LeaseRecord))
	}
	return f, err
}

// mayCallAt reports whether the caller may make the same request in the namespace at way, where the
// lease with an id has the id there.
func mayCallAt(ctx context.Context, call *engine.Call, way, id, there string) bool {
	caller, called := access.CallerOf(ctx), access.CalledBy(ctx)
	question := func(path string) policy.Question {
		if before, inPath := strings.CutSuffix(path, "/"+id); inPath {
			path = before + "/" + there
		}
		return policy.Question{Path: called.From + way + path, Capability: policy.Update, Now: call.Now}
	}
	q := question(called.Path)
	if called.Alias != "" {
		q = caller.ACL.Deciding(q, question(called.Alias), false)
	}
	return caller.Has(policy.Update, q.Path, call.Now)
}

// enter goes into the namespaces that a path begins with, as far as they are open.
func (s *Store) enter(tx *state.Tx, path string) (in *state.Tx, way string, err error) {
	for in = tx; ; {
		name, _, more := strings.Cut(path[len(way):], "/")
		if !more || in.View.Index(state.NamespacesPrefix+name) == nil {
			return in, way, nil
		}
		r, err := state.Read(in, state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		v, open := in.View.In(r.Id)
		if err != nil || !open || r.Locked || r.Sealed || r.Ending != "" {
			return nil, way + name + "/", fault.Wrap(err, fault.NotFound, "%s", errNone.Msg)
		}
		in, way = in.In(v), way+name+"/"
	}
}

// locate returns the record of a lease. Its mount may be at another path now. The last part of the
// id is unique, so the rest can be found under one mount alone.
func (s *Store) locate(v *state.View, id string) (at string, ending *intent.Ending, err error) {
	table, err := s.mounts.Table(v)
	if err != nil {
		return "", nil, err
	}
	for i := range min(len(id), mount.MaxPath+1) {
		if id[i] != '/' {
			continue
		}
		for _, e := range entries(table) {
			if at = mount.Leases + e.Id + id[i:]; v.RevisionOf(at) != 0 {
				return at, nil, nil
			}
		}
	}
	for _, e := range entries(table) {
		for l, err := range intent.Endings(v, e.Id+"/") {
			if before, ok := strings.CutSuffix(id, l.Lease); err != nil || ok && strings.HasSuffix(before, "/") {
				return mount.Leases + e.Id + "/" + l.Lease, &l, err
			}
		}
	}
	return "", nil, errNone
}

// isElsewhere reports whether another namespace has a lease: an id does not name the namespace that
// it was asked for in. Callers learn nothing of those above or beside their own.
func (s *Store) isElsewhere(v *state.View, caller *access.Caller, id string) bool {
	return v.AnyOther(caller.Namespace, func(in *state.View) bool {
		_, _, err := s.locate(in, id)
		return err == nil
	})
}

// idOf is the id of a lease by where its mount is now.
func (s *Store) idOf(v *state.View, at string) string {
	return s.mounts.PathOf(v, mountOf(at)) + "/" + strings.TrimPrefix(at, mount.Leases+mountOf(at))
}

// holds reports whether the holder of a lease still stands. The view may be of any namespace.
func (s *Store) holds(v *state.View, at state.Key, now time.Time) bool {
	in, open := v.In(at.Namespace)
	if !open {
		return true
	}
	x := in.Index(at.Path)
	return x == nil || s.tokens.Holds(in, token.HolderOf(x), in.PositionOf(at.Path), now)
}

// lasts reports whether a lease can be renewed. Right after an election it can be although it has
// expired, since its holder may have had nobody to ask.
func (s *Store) lasts(f *found, now time.Time) bool {
	expires := f.tx.View.Index(f.at).Expires
	if now.UnixMilli() < s.leads.Load()+grace.Milliseconds() {
		expires += int64(grace/time.Second) + electionPatience
	}
	return expires > now.Unix() && s.holds(f.tx.View, f.tx.View.Key(f.at), now)
}
