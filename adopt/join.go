//go:build linux

package adopt

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// A join makes several secrets with one password into one. Only a person can ask for it, because an
// equal value can also be the password of another system.

// planJoin selects the secrets whose places get the value of s.
func (x *Rotation) planJoin(ctx context.Context, s *secret) error {
	h := x.host
	for _, name := range x.joinedNames {
		at, err := h.named(name)
		if earlier := matching(h.journal.Registered, name); err != nil && len(earlier) == 1 { // the command is repeated
			x.joined = distinct(x.joined, earlier)
			continue
		} else if err != nil {
			return err
		}
		if at == s.location {
			continue
		}
		other, err := h.read(ctx, at)
		if err != nil {
			return err
		}
		if err := cmp.Or(h.checkJoin(s, other), h.checkNotRotating(ctx, s), h.checkNotRotating(ctx, other)); err != nil {
			return fmt.Errorf("cannot join %s and %s, because %w", s.name(), other.name(), err)
		}
		x.joined = distinct(x.joined, []location{at})
	}
	return nil
}

// checkJoin says why the places of another secret cannot get the value of s.
func (h *Host) checkJoin(s, other *secret) error {
	for _, each := range []*secret{s, other} {
		switch {
		case each.whole || each.margins != [2]int{}:
			return fmt.Errorf("%s is a whole file, or has text around the password; undo its file, give the password its own key, and adopt the file again", each.name())
		case each.role != "":
			return fmt.Errorf("%s follows a static role; give the other file its placeholder with `conclave adopt FILE --from TEMPLATE`", each.name())
		case each.scheduled():
			return fmt.Errorf("a schedule rotates %s; first run `%s`", each.name(), advice.ForApp(each.app()).Command("env schedule %s --stop", each.name()))
		case slices.ContainsFunc(each.servers(), func(x server) bool { return x.serial != h.journal.Serial }):
			return fmt.Errorf("another server uses %s; give the files one placeholder with `conclave adopt FILE --from TEMPLATE` on each server", each.name())
		}
	}
	switch {
	case other.value != s.value:
		return fmt.Errorf("their values differ; rotate each, or use `conclave adopt replace %s`", advice.Quote(other.name()))
	case isOtherAccount(other.account, s.account):
		return fmt.Errorf("%s belongs to %s; omit it", other.name(), other.account)
	case other.account != nil && !other.account.Same(s.account) && h.addresses(s.location) == nil: // no login would compare them
		return fmt.Errorf("%s belongs to %s; name that in --account", other.name(), other.account)
	}
	return nil
}

func (h *Host) checkNotRotating(ctx context.Context, s *secret) error {
	next, _, err := h.pending(ctx, s)
	state, stateErr := h.progress(ctx, s)
	if err = cmp.Or(err, stateErr); err == nil && next+state.GetStep() != "" {
		return fmt.Errorf("the rotation of %s is unfinished; first repeat `conclave adopt rotate %[1]s`", advice.Quote(s.name()))
	}
	return err
}

// staleJoinedFiles names the files that would keep the value of a joined secret, and that the
// blockers of s do not.
func (x *Rotation) staleJoinedFiles(s, joined *secret) []string {
	known := x.host.staleFiles(s, true)
	return slices.DeleteFunc(x.host.staleFiles(joined, true), func(problem string) bool { return slices.Contains(known, problem) })
}

func (x *Rotation) noteJoin(s *secret) {
	for _, f := range x.host.journal.Files {
		for _, p := range f.Parts {
			if slices.Contains(x.joined, p.Secret) {
				x.note("%s gets %s instead of %s. If that is the password of another system, its program will be locked out.", f.Path, s.name(), p.Secret.name())
			}
		}
	}
}

func (x *Rotation) joinsPublicFile() bool {
	return slices.ContainsFunc(x.host.journal.Files, func(f *file) bool {
		return f.Readers.Public() && slices.ContainsFunc(f.Parts, func(p part) bool { return slices.Contains(x.joined, p.Secret) })
	})
}

// joinCommand returns this rotation's command with further secrets.
func (x *Rotation) joinCommand(s *secret, others []location) string {
	words := []string{"conclave", "adopt", "rotate"}
	for _, at := range append([]location{s.location}, distinct(x.joined, others)...) {
		name := at.name()
		if _, err := x.host.named(name); err != nil { // another service has a namesake
			name = at.String()
		}
		words = append(words, advice.Quote(name))
	}
	words = append(words, "--account", advice.Quote(cmp.Or(x.options.Account, urlOf(s.account))))
	if x.options.Every != 0 {
		words = append(words, "--every", span.String(x.options.Every))
	}
	return strings.Join(words, " ")
}

// urlOf returns an argument for --account that names the same account.
func urlOf(a *account.Account) string {
	u := url.URL{Scheme: a.Kind, User: url.User(a.User), Host: net.JoinHostPort(cmp.Or(a.Host, "localhost"), a.Port)}
	if a.Database != "" {
		u.Path = "/" + a.Database
	}
	return u.String()
}

// join points the places of the joined secrets to s, in their own quotings. No file's content
// changes, so no program restarts.
func (x *Rotation) join(ctx context.Context, s *secret) error {
	h := x.host
	if len(x.joined) == 0 {
		return nil
	}
	earlier := h.saved()
	h.journal.redirect(x.joined, s)
	if !x.interrupted[s] {
		if err := x.preflight(ctx, s); err != nil {
			h.journal = earlier
			return err
		}
	}
	if err := h.register(ctx); err != nil {
		return err
	}
	if err := h.deliver(ctx); err != nil {
		return err
	}
	if err := h.applyChanges(ctx, earlier, false); err != nil {
		return err
	}
	blockers := s.blockers
	if err := h.refresh(ctx, s); err != nil {
		return err
	}
	s.blockers = blockers
	for _, at := range x.joined {
		x.report.did("The files of %s now get %s.", at.name(), s.name())
	}
	return await(ctx, h.Wait, func() error { return h.confirmed(ctx, s) }) // or the rehearsal would omit this server
}

// redirect replaces some secrets with another in the files and their copies.
func (j *journal) redirect(from []location, to *secret) {
	redirected := func(holds []location) []location {
		for i, at := range holds {
			if slices.Contains(from, at) {
				holds[i] = to.location
			}
		}
		return distinct(holds)
	}
	for _, f := range j.Files {
		for i, p := range f.Parts {
			if slices.Contains(from, p.Secret) {
				f.Parts[i].Secret, f.Parts[i].Field, f.Delivered = to.location, to.field, false
			}
		}
		f.Holds = redirected(f.Holds)
	}
	for i, s := range j.Skipped {
		j.Skipped[i].Holds = redirected(s.Holds)
	}
}
