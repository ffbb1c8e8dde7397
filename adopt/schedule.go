//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// scheduled reports whether agents rotate the password.
func (s *secret) scheduled() bool { return s.custom[exposure.Worker] != "" }

// noSchedule reports whether the caller or the secret rules out a schedule.
func noSchedule(err error) bool {
	return lacksPermission(err) || errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrPrecondition) || errors.Is(err, client.ErrInvalid)
}

// progress returns nil unless the cluster has rotated a secret for its team.
func (h *Host) progress(ctx context.Context, s *secret) (*conclavev1.RotationState, error) {
	status, err := h.Cluster.App(s.app()).Schedule(ctx, s.name())
	if noSchedule(err) || err == nil && status.State.GetPath() != s.location.String() {
		return nil, nil
	}
	return status.GetState(), err
}

// unpromoted reports whether a rotation has yet to store its password as the current one.
func unpromoted(state *conclavev1.RotationState) bool {
	return state.GetStep() != "" && state.Step != "grace"
}

func (h *Host) controlRotation(ctx context.Context, s *secret, action string) error {
	_, err := h.Cluster.Call(ctx, "write", "sys/apps/"+s.app()+"/rotations/"+s.name()+"/control", map[string]any{"action": action})
	return err
}

// request starts or resumes a rotation whose steps this command takes.
func (x *Rotation) request(ctx context.Context, s *secret, login *account.Account, dry bool) error {
	status, err := x.host.Cluster.App(s.app()).Rotate(ctx, s.name(), &conclavev1.WriteScheduleRequest{
		Rotator: rotator.Database, Arguments: rotator.Arguments(login), EverySeconds: uint64(x.options.Every.Seconds()), Here: true, DryRun: dry,
	})
	if err == nil && status.State.GetPath() != s.location.String() {
		return fmt.Errorf("a variable is also named %s; rename it (%w)", s.name(), client.ErrPrecondition)
	}
	return err
}

// planSchedule fails unless the cluster would accept --every.
func (x *Rotation) planSchedule(ctx context.Context, s *secret) error {
	if x.usesRole(s) {
		return errors.New("a static role has its own schedule; omit --every")
	}
	if err := x.request(ctx, s, s.account, true); lacksPermission(err) {
		return fmt.Errorf("--every needs an admin of %s: %w", s.app(), err)
	} else if err != nil {
		return err
	}
	x.note("The agents of %s then rotate it every %s.", s.app(), span.String(x.options.Every))
	return nil
}

// rotateHere takes the cluster's steps until the new password is the current one.
func (x *Rotation) rotateHere(ctx context.Context, s *secret) error {
	h, once := x.host, x.options.Every == 0
	state, err := h.progress(ctx, s)
	next, _, pendingErr := h.pending(ctx, s)
	if err = cmp.Or(err, pendingErr); err != nil {
		return err
	}
	if blockers := s.blockers; next != "" && next != s.value && !s.unverified() { // the database may have it
		if err := x.change(ctx, s); err != nil || once {
			return err
		}
		h.awaitAgents(ctx, s, new(Report))
		s.blockers = blockers
	}
	if next == s.value {
		h.dropPending(ctx, s, &x.report)
	}
	if once && s.unverified() && state.GetStep() == "" {
		return nil
	}
	login := *h.logins(s)[0]
	if err := x.request(ctx, s, &login, true); noSchedule(err) && once && state.GetStep() == "" {
		return x.change(ctx, s)
	} else if err != nil {
		return err
	}
	facts, err := login.LogIn(ctx, s.value)
	step := state.GetStep()
	if isEarly := step == "" || step == "create"; isEarly || step == "set" && !account.IsDenied(err) {
		if err := x.preflight(ctx, s); err != nil {
			return err
		}
	}
	if facts.OnlyFrom != "" || login.Machine != "" {
		login.Machine = h.name
	}
	if err := x.request(ctx, s, &login, false); err != nil {
		return err
	}
	if !once {
		x.report.did("%s is rotated every %s.", s.name(), span.String(x.options.Every))
	}
	before := s.version
	if err := h.takeSteps(ctx, s, unpromoted); err != nil {
		return err
	}
	if s.version > before || state.GetStep() == "grace" {
		return nil
	}
	return errors.New("not rotated, because the rotation was canceled; repeat the command")
}

// revokeHere ends the grace period of a rotation, which the agents have had.
func (h *Host) revokeHere(ctx context.Context, s *secret) error {
	state, err := h.progress(ctx, s)
	if err != nil {
		return err
	}
	if state.GetStep() == "" {
		return h.discardPrevious(ctx, s)
	}
	if err := h.controlRotation(ctx, s, "finish"); err != nil && !errors.Is(err, client.ErrPrecondition) {
		return err
	}
	return h.takeSteps(ctx, s, func(state *conclavev1.RotationState) bool { return state.GetStep() != "" })
}

// takeSteps stops at the first failure, unless there is a change to undo.
func (h *Host) takeSteps(ctx context.Context, s *secret, while func(*conclavev1.RotationState) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // an agent's claim lasts two
	defer cancel()
	w := rotator.Worker{Cluster: h.Cluster, App: s.app(), Secret: s.location.String(), Log: h.Log}
	for undoing := false; ; {
		failure := w.Advance(ctx, w.Secret)
		state, err := h.progress(ctx, s)
		switch {
		case err == nil && state.GetStep() == "" && state.GetFailure() != "":
			return fmt.Errorf("the rotation failed: %s. Fix that and repeat the command, or have the password changed and use `conclave adopt replace`", state.Failure)
		case err == nil && !while(state):
			return h.refresh(ctx, s)
		case state.GetStep() == "undo" && !undoing:
			undoing = true
		case err != nil || failure != nil:
			return fmt.Errorf("%w. The rotation is unfinished; repeat the command now", cmp.Or(failure, err))
		}
	}
}

// checkNotRejected fails if a restore or failover has brought back a password that is revoked.
func checkNotRejected(secrets map[location]*secret) error {
	for _, s := range secrets {
		if s != nil && s.custom[exposure.RejectedVersion] == fmt.Sprint(s.version) {
			return fmt.Errorf("the cluster has lost a rotation of %s, and the database rejects its password; "+
				"if this server's file still has the working one, store it with `conclave kv patch %s %s=-` before a reboot", s.name(), advice.Quote(s.location.String()), advice.Quote(s.field))
		}
	}
	return nil
}
