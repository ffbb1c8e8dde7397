package imports

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// creator returns the function that creates a route's object with an access.KeptID, or nil.
func (s *Store) creator(t mount.Target) func(context.Context, *engine.Call, proto.Message) (proto.Message, error) {
	switch t.Route.Pattern {
	case "mounts/*", "auth/*":
		return s.Mounts.EnableImported
	case "entity", "group", "entity-alias", "group-alias":
		return s.Identities.CreateImported
	case "mfa/method/totp":
		return mfa.CreateImported
	}
	return nil
}

// creation returns the ordinary request that a request stands for.
func (s *Store) creation(v *state.View, in *conclavev1.ImportCreateRequest) (t mount.Target, input proto.Message, err error) {
	t, found := s.Mounts.Resolve(v, engine.Write, in.Target, func(*engine.Route) bool { return true })
	if !found || !t.Mount.BuiltIn || engine.CheckPath(in.Target) != nil || s.creator(t) == nil {
		return t, nil, invalid("target must be the path that creates a mount, auth method, entity, group, alias or MFA method")
	}
	if in.Id == "" {
		return t, nil, invalid("id is required")
	}
	if err := t.Route.CheckLimits([]byte(in.Body)); err != nil {
		return t, nil, err
	}
	input, err = t.Route.Decode([]byte(in.Body))
	return t, input, err
}

func (s *Store) impliedCreation(call *engine.Call, message proto.Message) ([]engine.Subject, error) {
	in := message.(*conclavev1.ImportCreateRequest)
	_, input, err := s.creation(state.Whole(call.Tx).View, in)
	all := []engine.Subject{{Action: impact.Relabel, Path: in.Target, Implies: []engine.ImpliedRequest{{Verb: engine.Write, Path: in.Target, Input: input}}}}
	if at := mount.Initial().Path; in.Target == "sys/mounts/"+at { // it can replace that mount
		all = append(all, engine.Subject{Action: impact.Relabel, Path: at, Tree: true})
	}
	return all, err
}

func (r *request) create(ctx context.Context, in *conclavev1.ImportCreateRequest) (*conclavev1.Nothing, error) {
	t, input, err := r.creation(r.tx.View, in)
	if err = cmp.Or(err, r.continueRun(in.Run)); err != nil {
		return nil, err
	}
	isMount := strings.HasPrefix(in.Target, "sys/")
	if !isMount {
		if err := r.Identities.CheckKeptID(r.tx, in.Id); err != nil {
			return nil, err
		}
	}
	call, called := *r.call, access.CalledBy(ctx)
	call.Path, call.Route, call.Tx = t.Rest, t.Route, r.tx.Below(t.Mount.Prefix)
	called.Path, called.Kept = in.Target, &access.KeptID{ID: in.Id}
	if _, err := r.creator(t)(access.With(ctx, r.caller, called), &call, input); err != nil {
		return nil, err
	}
	if !called.Kept.Taken {
		return nil, fault.New(fault.AlreadyExists, "the name is already in use under another ID")
	}
	r.call.Facts, r.call.Warnings = call.Facts, call.Warnings
	if isMount && r.Status.SnapshotTime != 0 {
		err = r.holdNewMount()
	}
	return new(conclavev1.Nothing), err
}

// holdNewMount holds the mount that the transaction adds.
func (r *request) holdNewMount() error {
	table, err := state.Read(r.tx, mount.TablePath, new(peerv1.MountTable))
	for _, e := range table.Entries {
		if m, _ := r.Mounts.Of(r.tx.View, e.Mount.Path); m == nil {
			if m = r.Mounts.Saved(r.tx.View, e); m != nil {
				return r.holdMount(m, e.Mount.Path)
			}
		}
	}
	return err
}
