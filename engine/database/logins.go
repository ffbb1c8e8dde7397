package database

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/logincheck"
)

// concurrentLogins leaves the server's connections to its applications.
const concurrentLogins = 4

// staticLogin is the test of the password that a static role serves.
type staticLogin struct {
	role   string
	record *peerv1.DatabaseStaticRecord
	err    error
}

var errNotTried = fault.New(fault.Unavailable, "its connection cannot be used")

// staticLogins returns the tests of all static roles that have a password, by connection ID.
func staticLogins(tx engine.Tx) (map[string][]*staticLogin, error) {
	all := map[string][]*staticLogin{}
	for path := range tx.Scan(staticPath, "") {
		l := &staticLogin{role: strings.TrimPrefix(path, staticPath), err: errNotTried}
		var err error
		if l.record, err = staticRole(tx, l.role); err != nil {
			return nil, err
		}
		if l.record.Current == nil { // a rejection now would be remembered after the rotation
			l.err = fault.New(fault.Unavailable, "its first rotation has not finished")
		}
		if served(l.record) != nil {
			all[l.record.Connection] = append(all[l.record.Connection], l)
		}
	}
	return all, nil
}

// probe is look for checks, which monitors repeat: it sends no password that the server has
// rejected. It tests the logins last.
func (d *databases) probe(ctx context.Context, t *target, logins []*staticLogin, do func(context.Context, driver.Server) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	checked := *t
	checked.rejections = &d.pools.rejections
	server, err := checked.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer server.Close()
	err = do(ctx, server)
	var tests errgroup.Group
	tests.SetLimit(concurrentLogins)
	for _, l := range logins {
		if l.err != errNotTried {
			continue
		}
		tests.Go(func() error {
			login := served(l.record)
			l.err = checked.tryLogin(ctx, login, func() error {
				return server.Login(ctx, &driver.Account{Name: login.Username, Password: login.Password})
			})
			if l.err != nil && ctx.Err() != nil && !fault.Is(l.err, fault.Unauthenticated) {
				l.err = fault.New(fault.Unavailable, "the check timed out")
			}
			return nil
		})
	}
	_ = tests.Wait()
	return explain(err)
}

// tryLogin runs a login, unless it is for a check and was rejected before.
func (t *target) tryLogin(ctx context.Context, login *peerv1.DatabaseLogin, run func() error) error {
	if t.rejections == nil {
		return run()
	}
	return t.rejections.Try(ctx, t.accountOf(login), login.Password, run)
}

func (t *target) accountOf(login *peerv1.DatabaseLogin) logincheck.Account {
	name := login.Username
	if login == t.Pending { // both passwords of the connection can be rejected
		name += "\x00pending"
	}
	return logincheck.Account{Server: t.id, Name: name}
}

// result describes a failed test, and returns "" for a successful one. Rejected is false if the
// failure says nothing about the password.
func (l *staticLogin) result() (text string, rejected bool) {
	if l.err == nil {
		return "", false
	}
	cause := fault.From(l.err).Msg
	switch {
	case fault.Is(l.err, fault.Unavailable), errors.Is(l.err, driver.ErrOtherHosts):
	case l.record.Unverified != "":
		cause = "Conclave could not log in right after the last rotation either, so the account may be limited to other hosts"
	default:
		return fmt.Sprintf("the login of the static role %s fails (%s); run 'conclave database rotate %[1]s --mount MOUNT' to set a new password", advice.Quote(l.role), cause), true
	}
	return fmt.Sprintf("the password of the static role %s was not tested: %s", l.role, cause), false
}
