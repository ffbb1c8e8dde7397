package readers

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// routes judge by themselves who may use them: their paths end with one of a secret, and the rights
// there count.
func (s *Store) routes() []engine.Route {
	all := []engine.Route{
		engine.Handle(engine.Read, "readers/*", "list the readers of a secret; requires read access to its metadata", s.list),
		engine.Handle(engine.Write, "readers/*", "confirm which version of a secret the caller uses", s.confirm),
		engine.Handle(engine.Delete, "readers/*", "report that the caller no longer uses a secret", s.signOff),
		engine.Handle(engine.Write, "instances/*", "confirm the versions of all secrets that a running program uses", s.confirmInstance),
		engine.Handle(engine.Delete, "instances/*", "report that a running program has stopped", s.signOffInstance),
	}
	for i := range all {
		all[i].Open = true
	}
	return all
}

func (s *Store) list(ctx context.Context, call *engine.Call, in *conclavev1.ReadersRequest) (*conclavev1.Readers, error) {
	secret, t, err := s.secretAt(ctx, call, call.Path, true)
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	c, err := s.Of(tx.View, secret)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.Readers{Readers: s.Messages(tx.View, c.Current), Forgotten: c.record.Forgotten, Gaps: c.gaps}
	if t.Route.Reveals.Version != nil {
		out.CurrentVersion = uint32(versionOf(tx.View, secret))
	}
	if in.After == "" {
		visible, hidden, err := s.Dependents(call, secret)
		if err != nil {
			return nil, err
		}
		out.Stopped, out.Dependents, out.HiddenDependents = s.Messages(tx.View, c.Stopped), visible, uint32(hidden)
	}
	out.Readers, out.NextAfter = engine.Page(out.Readers, in.After, in.Limit, func(r *conclavev1.Readers_Reader) string {
		return strings.TrimSpace(r.Kind + " " + r.Id + " " + r.Instance) // not by time: who reads between two pages would be missed
	})
	return out, nil
}

func (s *Store) confirm(ctx context.Context, call *engine.Call, in *conclavev1.ConfirmVersionRequest) (*conclavev1.ConfirmVersionResponse, error) {
	secret, t, err := s.secretAt(ctx, call, call.Path, false)
	if err != nil {
		return nil, err
	}
	tx, seen := state.Whole(call.Tx), s.caller(ctx, call)
	unnamed, err := rename(seen, in.Instance)
	if err != nil {
		return nil, err
	}
	seen.Version, seen.Confirms, seen.Received = in.Version, true, confirmed(in.Version)
	if err := checkVersion(tx.View, t, secret, in.Version); err != nil {
		return nil, err
	}
	if t.Route.Reveals.Version == nil {
		seen.Made = tx.View.PositionOf(secret)
	}
	r, err := load(tx, secret, call.Now)
	if err != nil {
		return nil, err
	}
	if unnamed != nil { // its reads are listed under its address
		depart(r, unnamed)
	}
	if add(r, seen) || unnamed != nil {
		err = store(tx, secret, r, call.Now)
	}
	return new(conclavev1.ConfirmVersionResponse), err
}

// confirmed is what a confirmation adds to the received versions. It proves no read.
func confirmed(version uint32) *peerv1.ReceivedVersions {
	return encodeVersions(Between(max(version, 1), version, Possible))
}

func checkVersion(v *state.View, t mount.Target, secret string, version uint32) error {
	switch versioned, newest := t.Route.Reveals.Version != nil, versionOf(v, secret); {
	case !versioned && version != 0:
		return fault.New(fault.Invalid, "this secret is unversioned: omit the version")
	case versioned && (version == 0 || int64(version) > newest):
		return fault.New(fault.Invalid, "version must be between 1 and %d", newest)
	}
	return nil
}

// caller is the caller of a route as a reader.
func (s *Store) caller(ctx context.Context, call *engine.Call) *peerv1.Reader {
	v, who := state.Whole(call.Tx).View, access.CallerOf(ctx)
	x := &peerv1.Reader{
		Kind: s.kindOf(v, who), Id: who.ID, Name: who.Name, First: call.Now.Unix(), Last: call.Now.Unix(),
		Who: describe(v, who, call.Remote), Expires: batchExpiry(who),
	}
	if isInstance(who) {
		x.Id = idOf(who.ID, call.Remote)
	}
	return x
}

// secretAt returns the record of the secret that is read at an API path, also along with a denial.
// The caller must be allowed to read the secret, or only its metadata if described is set.
func (s *Store) secretAt(ctx context.Context, call *engine.Call, path string, described bool) (secret string, t mount.Target, err error) {
	tx, id := state.Whole(call.Tx), access.CallerOf(ctx)
	if id == nil {
		return "", t, access.ErrAnonymous
	}
	t, found := s.mounts.Resolve(tx.View, engine.Read, path, func(r *engine.Route) bool { return r.Reveals != nil })
	if found {
		secret = t.Mount.Prefix + t.Route.Reveals.Record + t.Rest
	}
	if found && described {
		_, inside := s.mounts.Of(tx.View, path)
		path = strings.TrimSuffix(path, inside) + t.Route.Reveals.About + t.Rest
	}
	q, err := s.mounts.Question(id.ACL, s.mounts.Request(tx.View, access.CalledBy(ctx).From, path, policy.Read, call.Now), nil)
	switch {
	case err != nil:
		return "", t, err
	case !id.ACL.Decide(&q.Question).Possible(): // no value is returned, so the limits of a rule do not apply
		return secret, t, fault.New(fault.Denied, "permission denied: this requires the read capability on %s", path)
	case !found:
		return "", t, fault.New(fault.NotFound, "%s is not the read path of a secret; versioned secrets are at MOUNT/data/PATH", path)
	}
	if t.Rest == "" || tx.View.RevisionOf(secret) == 0 {
		return "", t, fault.New(fault.NotFound, "there is no secret at this path")
	}
	return secret, t, nil
}
