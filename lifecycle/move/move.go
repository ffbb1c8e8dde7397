// Package move moves and copies KV secrets on the server, with their ages, approval requirements
// and readers. See docs/internals/design/access.md#route-impact.
package move

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// Store moves secrets.
type Store struct{ *core.Services }

// Domain has the routes. They are open, because the caller needs the permissions of the requests
// that a move implies instead.
func (s *Store) Domain() domain.Domain {
	route := engine.Handle(engine.Write, "move", "move or copy a KV secret with its age, approval requirements and readers", s.move).
		AffectingFound(impact.Reveal|impact.Change|impact.Relocate, s.subjects).
		Disclosing("Copies a KV secret to another path. Requires reading the source and its metadata, and creating the destination.")
	check := engine.Handle(engine.Write, "move/check", "check that a KV secret can leave its path, without moving it", s.checkSource).Affecting(impact.None).AsReadOnly()
	route.Open, check.Open = true, true
	return domain.Domain{Sys: []engine.Route{route, check}}
}

func (s *Store) subjects(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	in := input.(*conclavev1.MoveSecretRequest)
	if err := check(in); err != nil {
		return nil, err
	}
	p, _ := s.plan(context.Background(), call, in) // only an authorized caller learns what is wrong
	source := engine.Subject{Action: impact.Reveal, Path: in.From, Implies: p.reads}
	if !in.Copy {
		source.Action, source.Implies = impact.Reveal|impact.Change|impact.Relocate, append(p.reads, p.deletion())
	}
	return []engine.Subject{source, {Action: impact.Change, Path: in.To, Implies: p.creation()}}, nil
}

func check(in *conclavev1.MoveSecretRequest) error {
	switch {
	case in.From == "" || in.To == "":
		return fault.New(fault.Invalid, "specify from and to, each as MOUNT/PATH")
	case in.From == in.To:
		return fault.New(fault.AlreadyExists, "the source and the destination are the same")
	}
	return cmp.Or(engine.CheckPath(in.From), engine.CheckPath(in.To))
}

// source returns the plan and the inventory entry of a secret that can be copied.
func (s *Store) source(ctx context.Context, call *engine.Call, in *conclavev1.MoveSecretRequest) (*plan, *inventory.Item, error) {
	p, err := s.plan(ctx, call, in)
	if err != nil {
		return nil, nil, err
	}
	item, err := s.Inventory.Find(state.Whole(call.Tx), call.Now, in.From)
	if err == nil && item.Compromised != nil {
		err = fault.New(fault.Precondition, "%s is marked as compromised, and a copy would lose the mark; "+
			"replace the value first, or remove the mark with 'conclave inventory dismiss'", in.From)
	}
	return p, item, err
}

// checkSource requires the permissions on the source, but no approval, because it returns no value.
func (s *Store) checkSource(ctx context.Context, call *engine.Call, in *conclavev1.MoveSecretRequest) (*conclavev1.Nothing, error) {
	v := state.Whole(call.Tx).View
	if err := check(in); err != nil {
		return nil, err
	}
	p, source, err := s.source(ctx, call, in)
	if err == nil && !in.Copy {
		err = call.Permit(p.deletion())
	}
	if err == nil && !in.Copy && p.to.Mount != nil {
		_, err = p.leave(ctx, v.Begin(false), source)
	}
	return new(conclavev1.Nothing), err
}

func (s *Store) move(ctx context.Context, call *engine.Call, in *conclavev1.MoveSecretRequest) (*conclavev1.MoveSecretResponse, error) {
	tx := state.Whole(call.Tx)
	p, source, err := s.source(ctx, call, in)
	if err != nil {
		return nil, err
	}
	if err := p.checkDestination(tx); err != nil {
		return nil, err
	}
	out := new(conclavev1.MoveSecretResponse)
	if !in.Copy {
		if out.LeftBehind, err = p.leave(ctx, tx, source); err != nil {
			return nil, err
		}
	}
	if out.RequirementsCopied, err = approval.Carry(tx, p.from.Subject, p.to.Subject, in.To); err != nil {
		return nil, err
	}
	behind, err := engine.Ask(ctx, call, "readers", func(ctx context.Context) ([]string, error) { return s.Readers.Flush(ctx), nil })
	if err != nil {
		return nil, err
	}
	if len(behind) > 0 {
		out.Notes = append(out.Notes, "the new path may lack the latest readers on "+strings.Join(behind, ", "))
	}
	if err := p.write(ctx, tx, out); err != nil {
		return nil, err
	}
	copied, err := s.Inventory.Find(tx, call.Now, in.To)
	if err != nil {
		return nil, err
	}
	writers, err := p.writers(tx)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(inventory.CarryMark(tx, source, copied), readers.Carry(tx, call.Now, source.Key, copied.Key, p.copied, writers, !in.Copy)); err != nil || in.Copy {
		return out, err
	}
	left, err := s.leftBehind(tx.View, call.Now, source, copied)
	if err != nil {
		return nil, err
	}
	out.LeftBehind = append(out.LeftBehind, left...)
	_, err = p.run(ctx, tx, p.deletion())
	return out, err
}

// leftBehind names the shares and the rotation policy that do not follow a secret.
func (s *Store) leftBehind(v *state.View, now time.Time, source, moved *inventory.Item) (all []string, err error) {
	shares, err := s.Sharing.Active(v, now)
	if err != nil {
		return nil, err
	}
	for _, share := range shares {
		if share.Secret == source.Path {
			all = append(all, fmt.Sprintf("a share by %s until %s", share.Giver, span.Date(share.Expires)))
		}
	}
	before, err := rotation.PolicyOf(v, source)
	after, failure := rotation.PolicyOf(v, moved)
	if before != "" && before != after {
		all = append(all, "the rotation policy "+before)
	}
	return all, cmp.Or(err, failure)
}
