//go:build linux

package adopt

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// pendingSuffix names the secret that has a new password while the database is being changed. No
// adopted name has a dot.
const pendingSuffix = ".pending"

var databaseUnit = lazyregexp.New(`postgres|mysql|mariadb`)

var errStillValid = errors.New("the database still accepts the old password; ask its administrator to remove it")

// Apply changes all passwords before it waits for the agents, so that one restart can serve
// several. A failure is reported as remaining work.
func (x *Rotation) Apply(ctx context.Context) (*Report, error) {
	unlock, err := x.host.lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	ready, err := x.prepare(ctx)
	if err != nil {
		return nil, err
	}
	rotated := map[*secret][]string{}
	for _, s := range ready {
		left := s.blockers
		err := x.rotate(ctx, s)
		if x.report.failed(s, err); err == nil && slices.ContainsFunc(x.host.journal.Units, databaseUnit.MatchString) {
			x.report.failed(s, x.finish(ctx, s, left)) // the restart would interrupt the next change
		} else if err == nil {
			rotated[s] = left
		}
	}
	for _, s := range x.secrets {
		if left, ok := rotated[s]; ok {
			x.report.failed(s, x.finish(ctx, s, left))
		}
	}
	x.host.reportRemnants(ctx, &x.report, x.secrets...)
	if len(x.report.Done)+len(x.report.Remaining) == 0 {
		x.report.did("No credential is exposed. To rotate one again, name it.")
	}
	return &x.report, nil
}

// prepare returns the secrets to rotate, after a rehearsal for those that can begin.
func (x *Rotation) prepare(ctx context.Context) (ready []*secret, err error) {
	if s := x.namedOnly; s != nil {
		x.report.failed(s, x.storeAccount(ctx, s))
	}
	var rehearsed []*secret
	for _, s := range x.secrets {
		err := x.storeAccount(ctx, s)
		if err == nil {
			err = x.join(ctx, s)
		}
		if err != nil {
			x.report.failed(s, err)
			continue
		}
		// A rotation that cannot begin says why later, and needs no restart.
		ready = append(ready, s)
		if !x.interrupted[s] && s.hasRehearsals() && x.preflight(ctx, s) == nil {
			rehearsed = append(rehearsed, s)
		}
	}
	return ready, x.rehearse(ctx, rehearsed)
}

func (r *Report) failed(s *secret, err error) {
	if err != nil {
		r.remains("%s: %v.", s, err)
	}
}

func (x *Rotation) rotate(ctx context.Context, s *secret) (err error) {
	h := x.host
	switch {
	case x.usesRole(s):
		err = x.rotateRole(ctx, s)
	default:
		err = x.rotateHere(ctx, s)
	}
	if err != nil {
		return err
	}
	if next, _, _ := h.pending(ctx, s); next == s.value {
		h.dropPending(ctx, s, &x.report)
	}
	return nil
}

func (x *Rotation) finish(ctx context.Context, s *secret, left []string) error {
	h := x.host
	var arrival Report
	h.awaitAgents(ctx, s, &arrival, x.secrets...)
	rotated := s.version
	err := h.revokeHere(ctx, s)
	if err != nil && h.refresh(ctx, s) == nil && s.version > rotated { // the previous password is back
		h.awaitAgents(ctx, s, &x.report)
		return err
	}
	x.report.Done, x.report.Remaining = append(x.report.Done, arrival.Done...), append(x.report.Remaining, arrival.Remaining...)
	for _, problem := range left {
		x.report.remains("%s: check what may be left behind: %s.", s.name(), problem)
	}
	if err != nil {
		return err
	}
	if err := h.verify(ctx, s, &x.report); err != nil {
		return err
	}
	x.host.advise(ctx, &x.report, s)
	return nil
}

// pending returns the password of an unfinished rotation, if there is one.
func (h *Host) pending(ctx context.Context, s *secret) (password string, version uint32, err error) {
	stored, err := h.Cluster.KV(s.Mount).Get(ctx, s.Path+pendingSuffix)
	if errors.Is(err, client.ErrNotFound) {
		return "", 0, nil
	} else if err != nil {
		return "", 0, err
	}
	return stored.Field(passwordField), stored.Version, nil
}

func (h *Host) dropPending(ctx context.Context, s *secret, r *Report) {
	if err := h.Cluster.KV(s.Mount).Purge(ctx, s.Path+pendingSuffix); err != nil {
		r.remains("Remove %s%s with `conclave kv metadata purge`: %v.", s.location, pendingSuffix, err)
	}
}

func (x *Rotation) preflight(ctx context.Context, s *secret) error {
	return cmp.Or(x.checkLogins(ctx, s), x.blocked(s))
}

// checkLogins verifies that logins prove something, and that the accounts may be changed. Unlike
// the step "create", it needs no writable address, because a static role has its own.
func (x *Rotation) checkLogins(ctx context.Context, s *secret) error {
	named, further, err := x.host.routes(ctx, s)
	if err != nil {
		return fmt.Errorf("not rotated, because %w. Fix that, or have the password changed and use `conclave adopt replace`", err)
	}
	for _, a := range named {
		if accepted, err := accepts(ctx, a.Account, rand.Text(), s.value); accepted {
			return fmt.Errorf("not rotated, because a wrong password was not rejected at %s; configure password authentication in the database", a.Where())
		} else if err != nil {
			return fmt.Errorf("not rotated, because the test with a wrong password failed at %s: %w. If the database is restarting, repeat the command", a.Where(), err)
		}
	}
	if err := x.checkRoutes(s, named, further); err != nil {
		return err
	}
	isAdministrative := slices.ContainsFunc(slices.Concat(named, further), func(a account.Route) bool { return a.Facts.Administrative })
	if isAdministrative && len(x.options.Names) == 0 {
		return fmt.Errorf("not rotated, because it is an administrative account; run `conclave adopt rotate %s`", advice.Quote(s.name()))
	}
	hasOtherHosts := slices.ContainsFunc(s.servers(), func(other server) bool { return other.Host != x.host.name })
	for _, a := range named {
		if a.Facts.OnlyFrom != "" && hasOtherHosts {
			return fmt.Errorf("not rotated, because the account is only for %s, and the other servers have their own; have all changed, and use `conclave adopt replace`", a.Facts.OnlyFrom)
		}
	}
	return nil
}

// accepts tests a password. The working one follows a rejection, because consecutive failures can
// lock an account.
func accepts(ctx context.Context, a *account.Account, password, working string) (bool, error) {
	err := a.Test(ctx, password, working)
	if !errors.Is(err, account.ErrRejected) {
		return err == nil, err
	}
	_, _ = a.LogIn(ctx, working) // the callers test it themselves
	return false, nil
}

// change takes the rotator's steps without the cluster, which would need an admin.
// It stores the new password before the database gets it, so that no interruption loses it.
// Concurrent rotations use the same one.
func (x *Rotation) change(ctx context.Context, s *secret) error {
	h := x.host
	next, version, err := h.pending(ctx, s)
	if err != nil {
		return err
	}
	resumed := next != "" && next != s.value
	isChanged := func(a *account.Account) bool { return errors.Is(a.Test(ctx, s.value, next), account.ErrRejected) }
	if !resumed || !slices.ContainsFunc(h.logins(s), isChanged) {
		if err := x.preflight(ctx, s); err != nil {
			return err
		}
	}
	r := rotator.Request{Current: rotator.Credential{Value: s.value}}
	if !resumed {
		if err := h.perform(ctx, s, "create", r); err != nil {
			return notRotated(err)
		}
		if next, err = h.storePending(ctx, s, version); err != nil {
			return err
		}
	}
	r.Proposed.Value = next
	if err := h.perform(ctx, s, "set", r); errors.Is(err, account.ErrUnchanged) {
		return x.undoChange(ctx, s, r, err)
	} else if err != nil { // the database can still execute the statement
		return unfinished(s, err)
	}
	h.Log("changed the password of %s", s.account)
	if err := h.perform(ctx, s, "test", r); err != nil {
		return x.undoChange(ctx, s, r, err)
	}
	if err := h.supersede(ctx, s, s.object(next)); err != nil {
		return unfinished(s, err)
	}
	h.Log("stored version %d of %s", s.version, s.name())
	return nil
}

// storePending generates the next password.
func (h *Host) storePending(ctx context.Context, s *secret, version uint32) (string, error) {
	generate, _ := engine.PasswordsBy(nil, "") // only a named policy can fail
	next, err := generate()
	if err != nil {
		return "", err
	}
	value := client.Object(map[string]string{passwordField: next}) // the class needs this field
	if _, err := h.Cluster.KV(s.Mount).Put(ctx, s.Path+pendingSuffix, value, client.CheckAndSet(version),
		client.SetClass(client.Password), client.SetCustom(map[string]string{exposure.IssuedBy: exposure.Elsewhere})); err != nil {
		return "", fmt.Errorf("not rotated, because the new password cannot be stored: %w", err)
	}
	h.Log("stored the next password of %s", s.name())
	return next, nil
}

// undoChange drops the pending password once no account has it.
func (x *Rotation) undoChange(ctx context.Context, s *secret, r rotator.Request, cause error) error {
	if err := x.host.perform(ctx, s, "undo", r); err != nil {
		return unfinished(s, fmt.Errorf("%w, and the undo failed: %w", cause, err))
	}
	x.host.dropPending(ctx, s, &x.report)
	return notRotated(cause)
}

func notRotated(err error) error {
	return fmt.Errorf("not rotated: %w. Fix that and repeat the command, or have the password changed and use `conclave adopt replace`", err)
}

func unfinished(s *secret, err error) error {
	return fmt.Errorf("%w. The database may already have the password in %s%s; repeat the command now", err, s.location, pendingSuffix)
}

// verify retires the earlier versions if every route rejects each, and accepts the current one.
// Unlike the step "finish", it changes nothing in the database.
func (h *Host) verify(ctx context.Context, s *secret, r *Report) error {
	versions, err := h.history(ctx, s)
	if err != nil {
		return err
	}
	var earlier, tested []string
	for n := min(s.number(retiredKey)+1, s.version-1); n < s.version; n++ {
		if versions[n] == "" {
			return fmt.Errorf("not verified, because version %d cannot be read; if it is dead, run `conclave adopt replace %s --revoked`", n, advice.Quote(s.name()))
		}
		earlier = append(earlier, versions[n])
	}
	for _, a := range h.logins(s) { // an old password that works takes precedence over a new one that fails
		if err := requireRejected(ctx, a, earlier, s.value); err != nil {
			return err
		}
		tested = append(tested, a.Where())
	}
	_, further, err := h.routes(ctx, s, earlier...)
	if err != nil {
		return fmt.Errorf("the new password was not verified: %w; repeat the command", err)
	}
	for _, route := range further {
		if err := requireRejected(ctx, route.Account, earlier, s.value); err != nil {
			return err
		}
		tested = append(tested, route.Where())
	}
	r.did("%s: the new password works, and the old one is rejected. Only this database was tested, through %s.", s, strings.Join(tested, ", "))
	return h.retire(ctx, s)
}

func requireRejected(ctx context.Context, a *account.Account, earlier []string, working string) error {
	for _, password := range earlier {
		if accepted, err := accepts(ctx, a, password, working); accepted {
			return fmt.Errorf("at %s, %w", a.Where(), errStillValid)
		} else if err != nil {
			return fmt.Errorf("the old password was not verified: %w; repeat the command", err)
		}
	}
	return nil
}
