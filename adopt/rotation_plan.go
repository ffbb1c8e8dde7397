//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/account"
	"github.com/conclave-secrets/conclave/scan"
)

// RotateOptions are the arguments of "conclave adopt rotate".
type RotateOptions struct {
	// Names select credentials. Without any, all exposed database passwords are rotated.
	Names []string
	// Connection is [MOUNT/]NAME of a database connection, for a static role.
	Connection string
	// Account is the URL of the database account that a password belongs to. Further Names join the
	// first: this server's files get its value in their places.
	Account string
	Force   bool
	// Every, if set, is the period of a schedule that the agents keep.
	Every time.Duration
}

// Rotation is a planned change of database passwords.
type Rotation struct {
	// Notes are what a person must confirm. They are empty if nothing can be rotated.
	Notes []string

	host    *Host
	options RotateOptions
	secrets []*secret
	// trims says that the stored value of --account has a line break after the password.
	trims bool
	// joinedNames are the further names of --account, and joined are their secrets.
	joinedNames []string
	joined      []location
	// namedOnly is the secret of --account if it is blocked. Its account is still recorded, so that
	// two accounts with one password do not block each other.
	namedOnly *secret
	// interrupted says that the database may already have another password.
	interrupted map[*secret]bool
	report      Report
}

// PlanRotation changes nothing, and logs in only to a MariaDB or MySQL server on this machine.
func (h *Host) PlanRotation(ctx context.Context, o RotateOptions) (*Rotation, error) {
	if err := h.requireAdopted(); err != nil {
		return nil, err
	}
	if o.Connection != "" && len(o.Names) != 1 {
		return nil, errors.New("--connection needs the name of one credential; see `conclave adopt status`")
	}
	if o.Account != "" && len(o.Names) == 0 {
		return nil, errors.New("--account needs the name of a credential; see `conclave adopt status`")
	}
	if o.Every != 0 && len(o.Names) == 0 {
		return nil, errors.New("--every needs the names of credentials; see `conclave adopt status`")
	}
	x := &Rotation{host: h, options: o, interrupted: map[*secret]bool{}}
	if o.Account != "" {
		x.options.Names, x.joinedNames = o.Names[:1], o.Names[1:]
	}
	var selected []location
	for _, name := range x.options.Names {
		at, err := h.named(name)
		if err != nil {
			return nil, err
		}
		selected = append(selected, at)
	}
	if selected == nil {
		selected = secretsOf(h.journal.Files...)
	}
	for _, at := range distinct(selected) {
		s, err := h.read(ctx, at)
		if err == nil {
			err = x.consider(ctx, s)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(x.secrets) > 0 {
		x.noteRehearsal()
		x.note("Any other user of these passwords will be locked out.")
		x.note("New connections fail until the programs have reloaded. Open connections survive, also those of an intruder.")
	}
	return x, nil
}

func (x *Rotation) note(format string, args ...any) {
	x.Notes = append(x.Notes, fmt.Sprintf(format, args...))
}

func (x *Rotation) consider(ctx context.Context, s *secret) error {
	if err := x.nameAccount(s); err != nil {
		return err
	}
	if err := x.planJoin(ctx, s); err != nil {
		return err
	}
	if s.account != nil && s.field != passwordField && x.options.Connection != "" {
		return fmt.Errorf("%s was not stored as a password, so its files cannot follow a static role; omit --connection", s.name())
	}
	if s.scheduled() && x.options.Connection != "" {
		return fmt.Errorf("a schedule rotates %s; first run `%s`", s.name(), advice.For(x.host.Service, x.host.Environment, "").Command("env schedule %s --stop", s.name()))
	}
	named := len(x.options.Names) > 0
	if s.account == nil {
		if x.host.advise(ctx, &x.report, s); named {
			x.report.remains("%s is no known database account. Name one with --account, or use `conclave adopt replace`.", s)
		}
		return nil
	}
	next, _, err := x.host.pending(ctx, s)
	state, stateErr := x.host.progress(ctx, s)
	interrupted := next != "" || s.unverified() || state.GetStep() != ""
	if err = cmp.Or(err, stateErr); err != nil || !named && !s.exposed() && !interrupted {
		return err
	}
	x.host.findSocket(ctx, s, s.value)
	if s.blockers, err = x.blockers(ctx, s); err != nil {
		return err
	}
	// An interrupted rotation may have changed the database already, and must then finish.
	if err := x.blocked(s); err != nil && !interrupted {
		x.report.failed(s, err)
		if x.options.Account != "" && !x.trims {
			x.namedOnly = s
		}
		return nil
	}
	x.secrets, x.interrupted[s] = append(x.secrets, s), interrupted
	x.note("%s is delivered to %s.", s, names(s.servers()))
	x.noteJoin(s)
	x.noteRoutes(ctx, s)
	for _, problem := range s.blockers {
		x.note("Left behind: %s.", problem)
	}
	for _, server := range s.servers() {
		if server.Public || server.serial == x.host.journal.Serial && x.joinsPublicFile() {
			x.note("Warning: every user of %s can read the new password. To prevent that, undo the file there, restrict it with chmod, and adopt it again.", server)
		}
		if server.NoReload {
			x.note("Warning: nothing reloads the programs of %s.", server)
		}
	}
	if x.options.Connection != "" {
		x.note("It becomes the static role %s, which is rotated every 30 days.", s.roleName())
	}
	if x.options.Every != 0 {
		return x.planSchedule(ctx, s)
	}
	return nil
}

func (x *Rotation) blocked(s *secret) error {
	if len(s.blockers) == 0 || x.options.Force {
		return nil
	}
	return fmt.Errorf("not rotated: %s. Fix that, or add --force", strings.Join(s.blockers, "; "))
}

// staleFiles names the files of adopted servers that a new version does not reach. Searches
// says that the caller looks for copies itself, or has the servers rehearse.
func (h *Host) staleFiles(s *secret, searches bool) (all []string) {
	s.custom[serverPrefix+h.journal.Serial] = h.self(s.location, math.MaxInt)
	for _, server := range s.servers() {
		if isOpen := searches && server.AwaitsRehearsal(); server.Blocker != "" && !isOpen {
			all = append(all, fmt.Sprintf("on %s, %s", server, server.Blocker))
		}
	}
	for _, f := range h.journal.Files {
		if slices.Contains(secretsOf(f), s.location) && !h.linked(f) {
			all = append(all, f.Path+" is not a link")
		}
	}
	return all
}

// blockers names the known users that a rotation would leave behind.
func (x *Rotation) blockers(ctx context.Context, s *secret) ([]string, error) {
	h := x.host
	all, limit := h.staleFiles(s, true), h.Wait
	if err := h.delivered(nil); err != nil {
		all = append(all, err.Error())
	}
	for _, server := range s.servers() {
		if server.Blocker == "" && server.Rehearsal == nil {
			all = append(all, fmt.Sprintf("on %s, %s", server, exposure.NotConverted))
		}
	}
	if err := h.checkReaders(); err != nil {
		all = append(all, err.Error())
	}
	if len(all) > 0 {
		limit = 0
	}
	if err := await(ctx, limit, func() error { return h.confirmed(ctx, s) }); err != nil {
		all = append(all, err.Error())
	}
	copies, copiesErr := x.copies(ctx, s)
	found, foundErr := x.findings(ctx, s)
	other, otherErr := x.checkConnection(ctx, s)
	unfit, unfitErr := x.checkPasswordPolicy(ctx, s)
	return slices.Concat(all, copies, found, other, unfit), cmp.Or(copiesErr, foundErr, otherErr, unfitErr)
}

// copies names other secrets that may be the same account's password, such as under another name of
// the database's host.
func (x *Rotation) copies(ctx context.Context, s *secret) (all []string, err error) {
	h := x.host
	c, err := h.catalog(ctx)
	if err != nil {
		return nil, err
	}
	if all, err = h.leftBehind(ctx, c, s); err != nil {
		return nil, err
	}
	all = append(all, h.copiesInUse(ctx, c, s)...)
	const keepsPassword = " has the same password, and would keep it"
	var joinable []location
	for _, e := range c.entries {
		if e.location == s.location || len(e.servers()) == 0 || isOtherAccount(e.account, s.account) {
			continue
		}
		if _, err := h.had(ctx, e, ""); err != nil {
			return nil, err
		}
		if slices.Contains(x.joined, e.location) {
			all = append(all, x.staleJoinedFiles(s, e.secret)...)
		} else if h.checkJoin(s, e.secret) == nil {
			joinable = append(joinable, e.location)
		} else if e.contains(s.value) {
			all = append(all, e.location.String()+keepsPassword)
		}
	}
	for _, at := range joinable {
		all = append(all, at.String()+keepsPassword)
	}
	if len(joinable) > 0 {
		all[len(all)-1] += fmt.Sprintf(" (if it is another account's, first run `conclave adopt rotate %s --account URL`; only if the files use one account, join the secrets with `%s`)",
			advice.Quote(joinable[len(joinable)-1].name()), x.joinCommand(s, joinable))
	}
	return all, nil
}

// isOtherAccount reports whether a, which can be nil, is known to differ from b under any address.
func isOtherAccount(a, b *account.Account) bool {
	if a == nil {
		return false
	}
	onOtherMachine := a.Machine != "" && b.Machine != "" && a.Machine != b.Machine
	return a.Kind != b.Kind || a.User != b.User || onOtherMachine
}

// copiesInUse names the copies in secrets that no server has adopted, such as a service's
// variables. Only a team admin can ask for them, and the rotation itself reports other failures.
func (h *Host) copiesInUse(ctx context.Context, c *catalog, s *secret) (all []string) {
	preview, _ := h.Cluster.App(s.app()).Rotate(ctx, s.name(), &conclavev1.WriteScheduleRequest{
		Rotator: rotator.Database, Arguments: rotator.Arguments(s.account), Here: true, DryRun: true,
	})
	for _, name := range preview.GetCopiesInUse() {
		isAdopted := slices.ContainsFunc(c.entries, func(e *entry) bool { return len(e.servers()) > 0 && strings.HasPrefix(name, e.location.String()+"#") })
		if !isAdopted {
			all = append(all, "a running program gets the same password from "+name+", which must refer to "+s.location.String()+" instead")
		}
	}
	return all
}

func (x *Rotation) findings(ctx context.Context, s *secret) (all []string, err error) {
	list, err := x.host.Cluster.Findings().List(ctx, nil)
	if errors.Is(err, client.ErrDenied) {
		return []string{"you cannot read the findings of other hosts"}, nil
	}
	matches := func(m *conclavev1.FindingMatch) bool { return m.Live && strings.HasSuffix(m.Path, "/"+s.Path) }
	for _, f := range list.GetFindings() {
		adopted := slices.ContainsFunc(s.servers(), func(x server) bool { return x.Host == f.Target })
		if f.Target == x.host.name {
			adopted = x.host.journal.file(f.Place.GetPath()) != nil || !exists(f.Place.GetPath())
		}
		if (f.Kind == scan.KindHost || f.Kind == scan.KindFiles) && f.Removed == nil && !adopted && !inertFile.MatchString(f.Place.GetPath()) && slices.ContainsFunc(f.Matches, matches) {
			all = append(all, fmt.Sprintf("a scan found it in %s on %s", f.Place.GetPath(), f.Target))
		}
	}
	return all, err
}
