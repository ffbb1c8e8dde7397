package rotation

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A database password is verified at the addresses that programs get. They come from the variables
// that refer to it, which developers can edit. If an admin has saved addresses, each is required,
// and workers contact no other. Otherwise only that of the arguments is required, and the rest are
// optional.

const maxAddresses = 10

// Variables are resolved with these, so that it shows where each field ends up.
const probePassword, probeUser = "Probe-password-of-the-schedule", "probe_user_of_the_schedule"

// use is a variable with the password, and one address at which programs use it.
type use struct {
	app, variable string
	// address is nil if the variables name none.
	address *conclavev1.DatabaseAddress
	// problem says why the variable would not work with the other of two accounts.
	problem string
}

// name omits the service of the schedule itself.
func (u use) name(s *conclavev1.RotationSchedule) string {
	if u.app == s.App {
		return u.variable
	}
	return u.variable + " of " + path.Dir(u.app)
}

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

// findAddress ignores the TLS mode, so that a developer's edit cannot weaken the saved one. An
// address that names no database matches any.
func findAddress(all []*conclavev1.DatabaseAddress, a *conclavev1.DatabaseAddress) *conclavev1.DatabaseAddress {
	for _, x := range all {
		isSameServer := x.Host == a.Host && x.Port == a.Port && x.Socket == a.Socket
		isSameDatabase := x.Database == a.Database || a.Database == ""
		if isSameServer && isSameDatabase && x.User == a.User {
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

// uses examines the variables that refer to the password of a database schedule.
func (t *secretTx) uses(s *conclavev1.RotationSchedule) (all []use, err error) {
	probes := map[string]string{s.Field: probePassword}
	if Alternates(s) {
		probes[s.IdField] = probeUser
	}
	receivers, err := t.Variables.Exempt(t.tx, t.now, guard.Rotation).Receivers(t.location(), probes)
	for _, r := range receivers {
		values := map[string]string{}
		for _, v := range r.Variables {
			values[v.Name] = v.Value
		}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if strings.Contains(values[name], probePassword) {
				all = append(all, usesOf(s, use{app: r.App, variable: name}, values)...)
			} else if Alternates(s) && mixesLogins(name, values) {
				all = append(all, use{app: r.App, variable: name, problem: "combines the username, which alternates, with another password; give that service its own username with '" + advice.ForApp(r.App).Command("env set NAME") + "'"})
			}
		}
	}
	return all, err
}

func usesOf(s *conclavev1.RotationSchedule, u use, values map[string]string) (all []use) {
	value := values[u.variable]
	account, password := codec.AccountIn(value)
	var accounts []codec.Account
	switch {
	case password == probePassword && account.User != "":
		accounts = account.Hosts()
		if Alternates(s) && account.Database == "" && values["PGDATABASE"] == "" {
			u.problem = "names no database, so the username would select one; add the database to it"
		}
	case value == probePassword:
		accounts = codec.SiblingsOf(u.variable, values, s.Arguments["kind"]).Accounts
	}
	if Alternates(s) && !followsUser(value, accounts, values) {
		u.problem = "gets the password but not the username, which alternates; use the username's variable there too, name that variable with --id, or unless the password is in a shared set, save the schedule from that service"
	}
	for _, a := range accounts {
		if a.Host+a.Socket == "" && value == probePassword {
			continue // the program has the host from elsewhere
		}
		u.address = addressOf(a, s)
		if main := mainAddress(s); value == probePassword && a.Port == "" && u.address.Host == main.Host {
			u.address.Port = main.Port
		}
		all = append(all, u)
	}
	if len(all) == 0 {
		return []use{u}
	}
	return all
}

// followsUser reports whether a program that uses a variable gets the alternating username.
func followsUser(value string, accounts []codec.Account, values map[string]string) bool {
	switch {
	case len(accounts) > 0:
		return accounts[0].User == probeUser
	case value != probePassword:
		return strings.Contains(value, probeUser)
	}
	return anyContains(values, probeUser)
}

// mixesLogins reports whether a variable that lacks the schedule's password is part of a login with
// its username. That happens if a service overrides only the password of a shared set.
func mixesLogins(name string, values map[string]string) bool {
	if strings.Contains(values[name], probeUser) {
		_, password := codec.AccountIn(values[name])
		return password != "" || !anyContains(values, probePassword)
	}
	return values[codec.SiblingsOf(name, values, "postgresql").UserVariable] == probeUser
}

func anyContains(values map[string]string, probe string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(values)), func(value string) bool { return strings.Contains(value, probe) })
}

// saveAddresses permits those that the variables have now.
func (t *secretTx) saveAddresses(s *conclavev1.RotationSchedule) error {
	all, err := t.uses(s)
	if err != nil {
		return err
	}
	s.Addresses = []*conclavev1.DatabaseAddress{mainAddress(s)}
	for _, u := range all {
		switch {
		case u.problem != "" && u.app == s.App:
			return fault.New(fault.Precondition, "%s %s, or rotate with --in-place", u.name(s), u.problem)
		case u.address == nil, u.problem != "", findAddress(s.Addresses, u.address) != nil:
		case u.address.User != "" && s.Rotator == Overlap:
			return fault.New(fault.Precondition, "%s uses the password for the account %.80q; give that account a password of its own", u.name(s), u.address.User)
		case len(s.Addresses) == maxAddresses:
			return fault.New(fault.Precondition, "the variables have more than %d addresses for this password; give some services an account of their own", maxAddresses)
		default:
			s.Addresses = append(s.Addresses, u.address)
		}
	}
	return nil
}

// coverage is how the variables relate to the saved addresses.
type coverage struct {
	// addresses are those to verify, besides that of the arguments.
	addresses []*conclavev1.DatabaseAddress
	// areOptional says that a worker skips those at which it cannot log in.
	areOptional bool
	// hasMore says that the variables have more optional addresses than a worker checks.
	hasMore bool
	// obstacle says why a rotation would break a variable.
	obstacle string
	// unverified are the variables without an address.
	unverified []string
}

func (t *secretTx) coverage() (c coverage, err error) {
	s := t.settings()
	if !IsDatabase(s.GetRotator()) {
		return c, nil
	}
	all, err := t.uses(s)
	known := permitted(s)
	c.areOptional = len(s.Addresses) == 0
	for _, u := range all {
		if u.problem != "" {
			c.obstacle = cmp.Or(c.obstacle, u.name(s)+" "+u.problem)
			continue
		}
		if u.address == nil {
			c.unverified = append(c.unverified, u.name(s))
			continue
		}
		saved := findAddress(known, u.address)
		if saved == nil && c.areOptional && len(known) < maxAddresses {
			saved, known = u.address, append(known, u.address)
		}
		switch {
		case saved == nil && c.areOptional:
			c.hasMore = true
		case saved == nil:
			c.obstacle = cmp.Or(c.obstacle, fmt.Sprintf("%s has the address %.200s, which the schedule does not have; an admin must check it and run '%s'", u.name(s), describeAddress(u.address), ScheduleCommand(s)))
		case saved != known[0] && !slices.Contains(c.addresses, saved):
			c.addresses = append(c.addresses, saved)
		}
	}
	return c, err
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

func (t *secretTx) addressObstacle() (string, error) {
	c, err := t.coverage()
	return c.obstacle, err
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

// DescribeAddresses returns those that a schedule permits.
func DescribeAddresses(s *conclavev1.RotationSchedule) (all []string) {
	for _, a := range s.Addresses {
		all = append(all, describeAddress(a))
	}
	return all
}
