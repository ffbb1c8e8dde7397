package rotator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// Database names the rotator with which an account changes its own password.
const Database = "database"

// restartTime allows for a database that restarts together with the programs of its server.
const restartTime = 10 * time.Second

// Arguments returns the arguments of the Database rotator for an account.
func Arguments(a *account.Account) map[string]string {
	all := map[string]string{}
	for name, field := range fieldsOf(a) {
		all[name] = *field
	}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

func fieldsOf(a *account.Account) map[string]*string {
	return map[string]*string{
		"kind": &a.Kind, "host": &a.Host, "port": &a.Port, "socket": &a.Socket, "database": &a.Database, "user": &a.User, "tls": &a.TLS, "machine": &a.Machine,
	}
}

type database struct{ *account.Account }

func newDatabase(arguments map[string]string, host string) (Rotator, error) {
	var a account.Account
	for name, field := range fieldsOf(&a) {
		*field = arguments[name]
	}
	if a.Machine == logins.AnyMachine {
		a.Machine = ""
	}
	if a.Machine != "" && a.Machine != host {
		return nil, fmt.Errorf("only %s can log in to this account, and this is %s; run the worker there", a.Machine, host)
	}
	return database{a.On(host)}, nil
}

func (d database) Issue(ctx context.Context, r Request) (Credential, error) {
	facts, err := d.LogIn(ctx, r.Current.Value)
	if err != nil {
		return Credential{}, err
	}
	if facts.OnlyFrom != "" && d.Machine == "" {
		return Credential{}, permanent{fmt.Errorf("the account is only for %s, so other servers would be locked out; if only one server uses the password, add machine=HOSTNAME", facts.OnlyFrom)}
	}
	if err = d.Add(ctx, r.Current.Value, r.Proposed.Value); errors.Is(err, account.ErrUnchanged) {
		err = permanent{err}
	}
	return Credential{}, err
}

func (d database) Check(ctx context.Context, r Request, c Credential) (bool, error) {
	for began := time.Now(); ; {
		_, err := d.LogIn(ctx, c.Value)
		if err == nil || errors.Is(err, account.ErrRejected) {
			return err == nil, nil
		}
		if r.Former.Value == "" || time.Since(began) > restartTime || !sleep.For(ctx, time.Second/2) {
			return false, err
		}
	}
}

func (d database) Revoke(ctx context.Context, r Request, c Credential) error {
	if accepted, err := d.Check(ctx, r, c); !accepted {
		return err
	}
	if c.Value == r.Proposed.Value {
		return d.KeepOnly(ctx, r.Current.Value, c.Value)
	}
	return d.KeepOnly(ctx, r.Current.Value, r.Current.Value)
}
