package rotation

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A database password is verified at the addresses that programs get. They come from the variables
// that refer to it, which developers can edit. If an admin has saved addresses, each is required,
// and workers contact no other. Otherwise only that of the arguments is required, and the rest are
// optional.

const maxAddresses = 10

// Alternates reports whether a schedule switches between two accounts.
func Alternates(s *conclavev1.RotationSchedule) bool {
	return s.GetRotator() == Overlap && s.Arguments["kind"] == "postgresql"
}

func addressOf(a codec.Account, s *conclavev1.RotationSchedule) *conclavev1.DatabaseAddress {
	a.Kind = s.Arguments["kind"]
	a = a.Split()
	if a.User == s.Arguments["user"] || a.User == probeUser {
		a.User = ""
	}
	host := strings.ToLower(a.Host)
	if a.Socket == "" {
		host = cmp.Or(host, "localhost")
	}
	return &conclavev1.DatabaseAddress{Host: host, Port: cmp.Or(a.Port, logins.DefaultPort(a.Kind)), Socket: a.Socket, Database: a.Database, User: a.User, Tls: a.TLS}
}

// mainAddress is that of the arguments.
func mainAddress(s *conclavev1.RotationSchedule) *conclavev1.DatabaseAddress {
	a := s.Arguments
	return addressOf(codec.Account{Host: a["host"], Port: a["port"], Socket: a["socket"], Database: a["database"], TLS: a["tls"]}, s)
}

func isSameServer(a, b *conclavev1.DatabaseAddress) bool {
	return a.Host == b.Host && a.Port == b.Port && a.Socket == b.Socket
}

// isSameAddress ignores the TLS mode. An address that names no database matches any.
func isSameAddress(saved, a *conclavev1.DatabaseAddress) bool {
	isSameDatabase := saved.Database == a.Database || a.Database == ""
	return isSameServer(saved, a) && isSameDatabase && saved.User == a.User
}

func findAddress(all []*conclavev1.DatabaseAddress, a *conclavev1.DatabaseAddress) *conclavev1.DatabaseAddress {
	for _, x := range all {
		if isSameAddress(x, a) {
			return x
		}
	}
	return nil
}

// HasAddress reports whether a schedule's workers may contact the address of an account.
func HasAddress(s *conclavev1.RotationSchedule, a codec.Account) bool {
	if Alternates(s) {
		a.User = ""
	}
	return findAddress(permitted(s), addressOf(a.Hosts()[0], s)) != nil
}

func permitted(s *conclavev1.RotationSchedule) []*conclavev1.DatabaseAddress {
	return append([]*conclavev1.DatabaseAddress{mainAddress(s)}, s.Addresses...)
}

func describeAddress(a *conclavev1.DatabaseAddress) string {
	text := cmp.Or(a.Socket, net.JoinHostPort(a.Host, a.Port))
	if a.Database != "" {
		text += "/" + a.Database
	}
	if a.User != "" {
		text = a.User + "@" + text
	}
	return text
}

// saveAddresses permits those that the variables have now. The caller rejects a schedule with
// undecided variables, whose logins are not known yet.
func (t *secretTx) saveAddresses(s *conclavev1.RotationSchedule) (undecided []string, err error) {
	found, err := t.examine(s)
	if err != nil {
		return nil, err
	}
	s.Unrelated = slices.DeleteFunc(s.Unrelated, func(key string) bool { return !slices.Contains(found.declared, key) })
	for _, u := range found.uses { // a shared set can leave the database to its services
		if lacksDatabase(s) && u.address.GetDatabase() != "" && isSameServer(u.address, mainAddress(s)) {
			s.Arguments["database"] = u.address.Database
		}
	}
	s.Addresses = []*conclavev1.DatabaseAddress{mainAddress(s)}
	if len(found.undecided) > 0 {
		return found.undecided, nil
	}
	for _, u := range found.uses {
		switch {
		case u.problem != "" && Alternates(s):
			return nil, fault.New(fault.Precondition, "%s %s, or rotate with --in-place", u.name(s), u.problem)
		case u.problem != "":
			return nil, fault.New(fault.Precondition, "%s %s", u.name(s), u.problem)
		case u.address == nil, findAddress(s.Addresses, u.address) != nil:
		case u.address.User != "" && s.Rotator == Overlap:
			return nil, fault.New(fault.Precondition, "%s uses the password for the account %.80q; give that account a password of its own", u.name(s), u.address.User)
		case len(s.Addresses) == maxAddresses:
			return nil, fault.New(fault.Precondition, "the variables have more than %d addresses for this password; give some services an account of their own", maxAddresses)
		default:
			s.Addresses = append(s.Addresses, u.address)
		}
	}
	if lacksDatabase(s) {
		return nil, fault.New(fault.Precondition, "no variable names the database of %s; add database=NAME with the one that your program opens", s.Name)
	}
	return nil, nil
}

// lacksDatabase reports whether the alternating username would select the database of the
// arguments.
func lacksDatabase(s *conclavev1.RotationSchedule) bool {
	return Alternates(s) && s.Arguments["database"] == ""
}

// coverage is how the variables relate to the saved addresses.
type coverage struct {
	examination
	// addresses are those to verify, besides that of the arguments.
	addresses []*conclavev1.DatabaseAddress
	// areOptional says that a worker skips those at which it cannot log in.
	areOptional bool
	// hasMore says that the variables have more optional addresses than a worker checks.
	hasMore bool
	// breakage says why a rotation would break a variable, and unsaved names a variable with an
	// address that no worker may contact.
	breakage, unsaved string
	// isInUse says that a variable has a saved address.
	isInUse bool
	// unverified are the variables without an address.
	unverified []string
}

// obstacle says why a rotation must wait. That of a leak waits only if the database has moved,
// because it would revoke nothing there.
func (c coverage) obstacle(isLeak bool) string {
	switch {
	case !isLeak:
		return cmp.Or(c.breakage, c.unsaved)
	case c.isInUse:
		return ""
	}
	return c.unsaved
}

func (t *secretTx) coverage() (c coverage, err error) {
	s := t.settings()
	if !IsDatabase(s.GetRotator()) {
		return c, nil
	}
	c.examination, err = t.examine(s)
	known := permitted(s)
	c.areOptional = len(s.Addresses) == 0
	if len(c.undecided) > 0 {
		c.breakage = UndecidedText(s, c.undecided) + " in '" + ScheduleCommand(s) + "'"
	}
	for _, u := range c.uses {
		if u.problem != "" {
			c.breakage = cmp.Or(c.breakage, u.name(s)+" "+u.problem)
			continue
		}
		if u.address == nil {
			c.unverified = append(c.unverified, u.name(s))
			continue
		}
		saved := findAddress(known, u.address)
		c.isInUse = c.isInUse || saved != nil || isSameServer(u.address, known[0])
		if saved == nil && c.areOptional && len(known) < maxAddresses {
			saved, known = u.address, append(known, u.address)
		}
		switch {
		case saved == nil && c.areOptional:
			c.hasMore = true
		case saved == nil:
			c.unsaved = cmp.Or(c.unsaved, fmt.Sprintf("%s has the address %.200s, which the schedule does not have; an admin must check it and run '%s'", u.name(s), describeAddress(u.address), ScheduleCommand(s)))
		case saved != known[0] && !slices.Contains(c.addresses, saved):
			c.addresses = append(c.addresses, saved)
		}
	}
	if lacksDatabase(s) && c.obstacle(false) == "" {
		c.breakage = "the schedule names no database, so the username would select one; run '" + ScheduleCommand(s) + " database=NAME' with the one that your program opens"
	}
	return c, err
}

// withTLS returns a copy of a saved address with the TLS settings of the variables that have it. A
// developer's edit cannot weaken the saved mode.
func (c coverage) withTLS(saved *conclavev1.DatabaseAddress) *conclavev1.DatabaseAddress {
	a := proto.CloneOf(saved)
	for _, u := range c.uses {
		if u.address == nil || !isSameAddress(saved, u.address) {
			continue
		}
		a.Tls = codec.StricterTLS(a.Tls, u.address.Tls)
		if u.ca != "" && (a.TlsCa == nil || a.Tls == u.address.Tls) {
			a.TlsCa = &u.ca
		}
	}
	return a
}

// addTo gives a step its addresses as the variables spell them.
func (c coverage) addTo(step *conclavev1.RotationStep, s *conclavev1.RotationSchedule) {
	main := c.withTLS(mainAddress(s))
	step.TlsCa = main.TlsCa
	if main.Tls != s.Arguments["tls"] {
		step.Arguments = maps.Clone(s.Arguments)
		step.Arguments["tls"] = main.Tls
	}
	for _, a := range c.addresses {
		if c.areOptional {
			step.OptionalAddresses = append(step.OptionalAddresses, c.withTLS(a))
		} else {
			step.Addresses = append(step.Addresses, c.withTLS(a))
		}
	}
}

// verifiedBy splits the addresses by what the report of a revocation says about them.
func (c coverage) verifiedBy(in *conclavev1.ReportStepRequest) (verified, skipped []*conclavev1.DatabaseAddress) {
	for _, a := range c.addresses {
		isVerified := len(in.RejectedAt) > 0
		if c.areOptional {
			isVerified = findAddress(in.VerifiedAddresses, a) != nil
		}
		if isVerified {
			verified = append(verified, a)
		} else {
			skipped = append(skipped, a)
		}
	}
	return verified, skipped
}

// replacesLeak reports whether the rotation in progress is that of a leaked value.
func (t *secretTx) replacesLeak() bool { return t.r.Id != "" && t.r.Compromised }

func (t *secretTx) addressObstacle() (string, error) {
	c, err := t.coverage()
	return c.obstacle(t.replacesLeak()), err
}

// AddressObstacle says which variable keeps the database schedule of a secret from rotating, or
// returns "".
func (s *Store) AddressObstacle(call *engine.Call) (string, error) {
	t, err := s.scheduled(call)
	if err != nil || t.Deleted {
		return "", err
	}
	return t.addressObstacle()
}

// AddressesInUse describes what the database schedule of a secret finds in the variables, without
// their names.
func (s *Store) AddressesInUse(call *engine.Call) ([]string, error) {
	t, err := s.scheduled(call)
	if err != nil || t.Deleted {
		return nil, err
	}
	c, err := t.coverage()
	all := []string{fmt.Sprint(len(c.unverified), len(c.undecided), c.obstacle(false) != "")}
	for _, u := range c.uses {
		if u.address != nil {
			all = append(all, describeAddress(u.address)+" "+u.address.Tls)
		}
	}
	slices.Sort(all)
	return all, err
}

// DescribeAddresses returns those that a schedule permits.
func DescribeAddresses(s *conclavev1.RotationSchedule) (all []string) {
	for _, a := range s.Addresses {
		all = append(all, describeAddress(a))
	}
	return all
}
