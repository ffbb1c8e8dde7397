// Package drivertest has the tests that every kind of database passes, against a real server.
package drivertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Kind is a driver with a server, and how that is spoken to. Texts are in its language.
type Kind struct {
	Driver *driver.Driver
	Server *dbtest.Server
	// Locate has the settings lead to host:port.
	Locate func(s *driver.Settings, address string)

	// Hello is what every account may ask.
	Hello string
	// Keepers are accounts that may look after others and do no more. Their passwords are their
	// names.
	Keepers []string
	// Names are those of accounts that are hard to quote.
	Names []string
	// Use has an account own something, and returns what tidies up after its end. It is optional.
	Use func(t *testing.T, a *driver.Account) func(t *testing.T)
	// NewOwner receives what Use has created.
	NewOwner string
	// Log returns what the server has noted, with Proof in the place of passwords.
	Log   func() string
	Proof string

	// Alice creates a user alice with the password "hers", and Nobody one without rights, whose
	// password is the name. Lacks is what the engine says that nobody lacks.
	Alice, Nobody, Lacks string
	// Certificates says that accounts can do without a password.
	Certificates bool

	// Role are the statements of a role whose accounts read "apple" by Reads, and fail with Writes.
	Role          *driver.Statements
	Reads, Writes string
	// Broken is a statement after those of the role that names a missing secret_table. Without it,
	// roles have no statements in which that is possible.
	Broken string

	// Slow are statements that create an account after minutes, and Running finds them. They are
	// optional.
	Slow    []string
	Running string
}

// Settings are those of the administrator.
func (k *Kind) Settings() *driver.Settings {
	s := &driver.Settings{Fields: map[string]string{}, Username: k.Server.User, Password: k.Server.Password, Dial: new(net.Dialer).DialContext}
	if k.Server.CA != "" {
		s.TLS = k.Server.TLSConfig()
	}
	k.Locate(s, k.Server.Address())
	return s
}

func (k *Kind) as(name string) *driver.Settings {
	s := k.Settings()
	s.Username, s.Password = name, name
	return s
}

// Open connects until the end of the test.
func (k *Kind) Open(t *testing.T, s *driver.Settings) driver.Server {
	t.Helper()
	db, err := k.Driver.Open(t.Context(), s)
	must(t, err)
	t.Cleanup(db.Close)
	return db
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
}

// Run runs the tests.
func Run(t *testing.T, k *Kind) {
	for _, admin := range append([]string{""}, k.Keepers...) {
		s := k.Settings()
		if admin != "" {
			s = k.as(admin)
		}
		for i, name := range k.Names {
			t.Run(fmt.Sprint("account", admin, i), func(t *testing.T) { k.lifeOfAnAccount(t, k.Open(t, s), name) })
		}
	}
	if log := k.Log(); strings.Contains(log, "the password") || !strings.Contains(log, k.Proof) {
		t.Error("the server has logged a password, or nothing")
	}
	t.Run("somebody's account", k.somebodysAccount)
	t.Run("role", k.role)
	t.Run("markers", k.markers)
	t.Run("messages", k.messages)
	if k.Slow != nil {
		t.Run("terms", k.laterTerms)
	}
}

func (k *Kind) lifeOfAnAccount(t *testing.T, db driver.Server, name string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	a := &driver.Account{Name: name, Password: "the password of " + name, Expires: time.Now().Add(time.Hour)}
	none := new(driver.Statements)
	must(t, db.Create(ctx, a, none))
	must(t, db.Create(ctx, a, none)) // after a lost answer
	must(t, db.Login(ctx, a))
	must(t, db.Renew(ctx, &driver.Account{Name: name, Expires: time.Now().Add(2 * time.Hour)}, none))
	changed := &driver.Account{Name: name, Password: "the password after that"}
	must(t, db.SetPassword(ctx, changed, none))
	must(t, db.Login(ctx, changed))
	if err := db.Login(ctx, a); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("with the old password: %v", err)
	}
	all, err := db.Accounts(ctx)
	must(t, err)
	if !slices.Contains(all, name) {
		t.Errorf("%q is not among %q", name, all)
	}

	session, err := k.Server.Login(name, changed.Password)
	must(t, err)
	tidy := func(*testing.T) {}
	if k.Use != nil {
		tidy = k.Use(t, changed)
	}
	for range 2 {
		must(t, driver.Revoke(ctx, db, name, &driver.Statements{NewOwner: k.NewOwner}))
	}
	if _, err := session.Query(k.Hello); err == nil {
		t.Error("its session goes on")
	}
	if err := db.Login(ctx, changed); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("after its end: %v", err)
	}
	if err := db.SetPassword(ctx, changed, none); !fault.Is(err, fault.Precondition) || !engine.IsRejected(err) {
		t.Errorf("a password for nobody: %v", err)
	}
	tidy(t)
}

// An account of a person must not end because a template gives its name to an application.
func (k *Kind) somebodysAccount(t *testing.T) {
	k.Server.Exec(k.Alice)
	db := k.Open(t, k.Settings())
	passwords := []string{"other"}
	if k.Certificates {
		passwords = append(passwords, "")
	}
	for _, password := range passwords {
		a := &driver.Account{Name: "alice", Password: password, Expires: time.Now().Add(time.Hour)}
		if err := db.Create(t.Context(), a, new(driver.Statements)); !fault.Is(err, fault.AlreadyExists) || !strings.Contains(err.Error(), "already exists") {
			t.Errorf("an account of hers is taken over: %v", err)
		}
	}
	must(t, db.Login(t.Context(), &driver.Account{Name: "alice", Password: "hers"}))
}

func (k *Kind) role(t *testing.T) {
	db := k.Open(t, k.Settings())
	a := &driver.Account{Name: "app", Password: "secret"}
	if k.Broken != "" {
		broken := *k.Role
		broken.Creation = append(slices.Clone(broken.Creation), k.Broken)
		err := db.Create(t.Context(), a, &broken)
		if err == nil || !strings.Contains(err.Error(), "creation_statements, statement 4: the statement names a table that does not exist") || strings.Contains(fault.Detail(err), "secret") {
			t.Error(fault.Detail(err))
		}
	}
	must(t, db.Create(t.Context(), a, k.Role)) // half of it may be there
	if rows, err := k.Server.Query("app", "secret", k.Reads); err != nil || rows[0][0] != "apple" {
		t.Errorf("%v, %v", rows, err)
	}
	if _, err := k.Server.Query("app", "secret", k.Writes); err == nil {
		t.Error("it may do more than its role says")
	}
	for range 2 {
		must(t, driver.Revoke(t.Context(), db, "app", k.Role))
	}
	if k.Certificates {
		certified := &driver.Account{Name: "by-certificate", Expires: time.Now().Add(time.Hour)}
		for range 2 {
			must(t, db.Create(t.Context(), certified, new(driver.Statements)))
		}
	}
}

func (k *Kind) messages(t *testing.T) {
	k.Server.Exec(k.Nobody)
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, gone.Close())
	wrong, nowhere := k.Settings(), k.Settings()
	wrong.Password = "wrong"
	k.Locate(nowhere, gone.Addr().String())
	for want, s := range map[string]*driver.Settings{
		"rejected the username or password": wrong,
		k.Lacks:                             k.as("nobody"),
		"cannot connect to the server":      nowhere,
	} {
		if err := k.Try(t, s); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(fault.Detail(err), s.Password) {
			t.Errorf("%v, want %q", fault.Detail(err), want)
		}
	}
}

// Try creates an account by some settings.
func (k *Kind) Try(t *testing.T, s *driver.Settings) error {
	db, err := k.Driver.Open(t.Context(), s)
	if err != nil {
		return err
	}
	defer db.Close()
	return db.Create(t.Context(), &driver.Account{Name: "x", Password: "y"}, new(driver.Statements))
}

// A leader that was paused has statements under way when the next one begins.
func (k *Kind) laterTerms(t *testing.T) {
	c := k.Settings()
	c.Owner, c.Term = "cluster/database", 9
	old := k.Open(t, c)
	done := make(chan error)
	go func() {
		done <- old.Create(t.Context(), &driver.Account{Name: "late", Password: "x"}, &driver.Statements{Creation: k.Slow})
	}()
	testwait.Eventually(t, func() error {
		rows, err := k.Server.Query(k.Server.User, k.Server.Password, k.Running)
		if err == nil && len(rows) == 0 {
			err = errors.New("the statement has not begun")
		}
		return err
	})
	next := *c
	next.Term = 10
	now := k.Open(t, &next)
	if err := <-done; err == nil {
		t.Error("the change of the old leader has come through")
	}
	if all, err := now.Accounts(t.Context()); err != nil || slices.Contains(all, "late") {
		t.Errorf("%q, %v", all, err)
	}
}

func (k *Kind) markers(t *testing.T) {
	db := k.Open(t, k.Settings()).(driver.Markers)
	const name = "conclave_0a0b0c0d_e00000011"
	for _, one := range []string{name, name, "conclave_0a0b0c0e_e00000021"} {
		must(t, db.Mark(t.Context(), one))
	}
	found, err := db.Markers(t.Context(), "conclave_0a0b0c0d_e")
	if must(t, err); len(found) != 1 || found[0] != name {
		t.Errorf("the markers of one connection are %v", found)
	}
	if _, err := k.Server.Query(name, "", k.Hello); err == nil {
		t.Error("a marker logs in")
	}
}
