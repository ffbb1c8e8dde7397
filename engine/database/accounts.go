package database

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The kinds of changes in databases.
const (
	createAccount = "create"
	renewAccount  = "renew"
	dropAccount   = "drop"
	setPassword   = "set-password"
	setRoot       = "set-root"
	endSessions   = "end-sessions"
)

// credentials creates an account. Its lease stores all that the revocation needs, in case the role
// is deleted.
func (d *databases) credentials(ctx context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseCredentials, error) {
	r, ok, err := roles.Find(call.Tx, call.Path)
	if err != nil || !ok {
		return nil, orNone(err, noRole(call.Path))
	}
	t, err := d.targetOf(call, r.DbName)
	if err != nil {
		return nil, err
	}
	out, err := d.account(ctx, call, r, t)
	if err != nil {
		return nil, err
	}
	if r.ConnectionDetails {
		if err := t.addDetails(out, r); err != nil {
			return nil, err
		}
	}
	end := &peerv1.DatabaseChange{
		Connection: t.id, Username: out.Username, Role: call.Path,
		Revocation: r.RevocationStatements, Renewal: r.RenewStatements, ReassignOwnedTo: r.ReassignOwnedTo,
	}
	begin := &peerv1.DatabaseChange{Connection: t.id, Username: out.Username, Password: out.Password, Creation: r.CreationStatements, Rollback: r.RollbackStatements}
	call.Intent = intentOf(createAccount, begin)
	call.Lease = &engine.Lease{
		TTL: time.Duration(r.DefaultTtl) * time.Second, MaxTTL: time.Duration(r.MaxTtl) * time.Second, Renewable: r.CredentialType != byCertificate,
		End: *intentOf(dropAccount, end), Renew: renewAccount,
	}
	if err := keepNewAccount(call.Tx, t.id, out.Username); err != nil {
		return nil, err
	}
	recordOrigin(call.Tx, t, out.Username, t.addresses())
	call.Audit("username", out.Username)
	return out, nil
}

// account makes what the caller gets. All that is random is one question, as the call runs again
// for each.
func (d *databases) account(ctx context.Context, call *engine.Call, r *conclavev1.DatabaseRole, t *target) (*conclavev1.DatabaseCredentials, error) {
	generate, err := t.passwords(call, policyOf(r.CredentialConfig, t), r.CreationStatements)
	if err != nil {
		return nil, err
	}
	made, err := engine.Ask(ctx, call, "account", func(context.Context) (*conclavev1.DatabaseCredentials, error) {
		name, err := t.username(subjectOfName{cmp.Or(call.Holder().DisplayName(), "token"), call.Path}, call.Now)
		if err != nil || r.CredentialType == byCertificate {
			return &conclavev1.DatabaseCredentials{Username: name}, err
		}
		password, err := generate()
		return &conclavev1.DatabaseCredentials{Username: name, Password: password}, err
	})
	if err != nil {
		return nil, err
	}
	out := proto.CloneOf(made)
	if r.CredentialType == byCertificate {
		err = certify(ctx, call, r, out)
	}
	return out, err
}

// addDetails adds where the account logs in.
func (t *target) addDetails(out *conclavev1.DatabaseCredentials, r *conclavev1.DatabaseRole) error {
	s, err := settingsOf(t.Config, &peerv1.DatabaseLogin{Username: t.Current.Username}, t.options)
	if err != nil {
		return err
	}
	s.Creation = r.CreationStatements
	at, err := t.kind.Details(s)
	if err != nil {
		return err
	}
	out.Host, out.Port, out.Database = at.Host, uint32(at.Port), at.Database
	out.DatabaseUrl = at.URLFor(&driver.Account{Name: out.Username, Password: out.Password})
	return nil
}

// targetOf finds the connection of the role that a call is about.
func (d *databases) targetOf(call *engine.Call, name string) (*target, error) {
	c, err := connectionNamed(call.Tx, name)
	if fault.Is(err, fault.NotFound) {
		err = fault.New(fault.Precondition, "the role's connection %q does not exist; create it with 'conclave database config', or change db_name", name)
	}
	if err != nil {
		return nil, err
	}
	if !allows(c, call.Path) {
		return nil, fault.New(fault.Precondition, "connection %s does not allow role %s; add it with 'conclave database config %[1]s allowed_roles=...'", advice.Quote(name), call.Path)
	}
	return d.target(c, call.Options)
}

// policyOf is the password policy of a role, or that of its connection.
func policyOf(config map[string]string, t *target) string {
	if policy := config["password_policy"]; policy != "" {
		return policy
	}
	return t.Config.PasswordPolicy
}

func intentOf(kind string, c *peerv1.DatabaseChange) *engine.Intent {
	return &engine.Intent{Kind: kind, Subject: subject(c.Connection, c.Username), Data: encode(c)}
}

// change is what an effect does with an open server.
type change func(ctx context.Context, server driver.Server, t *target, c *peerv1.DatabaseChange, expires time.Time) error

func changeOf(data []byte) (*peerv1.DatabaseChange, error) {
	c := new(peerv1.DatabaseChange)
	if err := proto.Unmarshal(data, c); err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot decode a database change: it is corrupt, or a newer version wrote it")
	}
	return c, nil
}

// effect prepares a change by the present settings of the connection.
func (d *databases) effect(call *engine.Call, data []byte, do change) (func(context.Context, engine.Fence) error, error) {
	c, err := changeOf(data)
	if err != nil {
		return nil, err
	}
	at, err := connectionAt(call.Tx, c.Connection)
	if err != nil {
		return nil, err
	}
	t, err := d.target(at, call.Options)
	if err != nil {
		return nil, err
	}
	targets := []*target{t}
	if c.Password == "" { // a new password goes only through its own connection
		if targets, err = d.withSuccessors(call.Tx, t); err != nil {
			return nil, err
		}
	}
	expires := call.Expires
	return func(ctx context.Context, f engine.Fence) (err error) {
		for _, through := range targets {
			err = d.pools.use(ctx, through, f.Term, func(server driver.Server) error {
				if err := claim(ctx, server, through.id, f); err != nil {
					return err
				}
				return warn(call, do(ctx, server, through, c, expires))
			})
			if !fault.Is(err, fault.Precondition) || engine.IsRejected(err) || errors.Is(err, errReplaced) {
				return err
			}
		}
		if t.hidden && len(targets) == 1 {
			return fault.Wrap(err, fault.Precondition, "the connection was deleted; write a new connection to the same server and database, which then takes over. The deleted one fails: %s", fault.From(err).Msg)
		}
		return err
	}, nil
}

// warn passes the Warning of a driver to the caller, and returns any other error.
func warn(call *engine.Call, err error) error {
	if warning, ok := errors.AsType[driver.Warning](err); ok {
		call.Warn("%s", warning)
		return nil
	}
	return err
}

func (d *databases) create(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	return d.effect(call, data, func(ctx context.Context, server driver.Server, _ *target, c *peerv1.DatabaseChange, expires time.Time) error {
		return server.Create(ctx, &driver.Account{Name: c.Username, Password: c.Password, Expires: expires}, &driver.Statements{Creation: c.Creation, Rollback: c.Rollback})
	})
}

func (d *databases) renew(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	c, err := changeOf(data)
	if err != nil {
		return nil, err
	}
	s, err := statementsOf(call.Tx, c)
	if err != nil {
		return nil, err
	}
	return d.effect(call, data, func(ctx context.Context, server driver.Server, _ *target, c *peerv1.DatabaseChange, expires time.Time) error {
		return server.Renew(ctx, &driver.Account{Name: c.Username, Expires: expires}, s)
	})
}

func (d *databases) drop(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	c, err := changeOf(data)
	if err != nil {
		return nil, err
	}
	s, err := statementsOf(call.Tx, c)
	if err != nil {
		return nil, err
	}
	origin, err := originOf(call.Tx, c.Connection, c.Username)
	if err != nil {
		return nil, err
	}
	return d.effect(call, data, func(ctx context.Context, server driver.Server, t *target, c *peerv1.DatabaseChange, _ time.Time) error {
		err := warn(call, driver.Revoke(ctx, server, c.Username, s))
		if err == nil && origin != nil && !overlap(origin, t.addresses()) {
			call.Warn("The account %q was created at %s, but was revoked only at %s, where its connection points now; if the former server is still running, drop the account there",
				c.Username, strings.Join(origin, ", "), strings.Join(t.addresses(), ", "))
		}
		return err
	})
}

// statementsOf returns the present statements of an account's role, so that a correction takes
// effect. If the role is gone or uses another connection now, it returns those of the lease.
func statementsOf(tx engine.Tx, c *peerv1.DatabaseChange) (*driver.Statements, error) {
	leased := &driver.Statements{Renewal: c.Renewal, Revocation: c.Revocation, NewOwner: c.ReassignOwnedTo}
	if c.Role == "" {
		return leased, nil
	}
	r, ok, err := roles.Find(tx, c.Role)
	if err != nil || !ok {
		return leased, err
	}
	id, ok, err := tx.Get(configPath + r.DbName)
	if err != nil || !ok || string(id.Value) != c.Connection {
		return leased, err
	}
	return &driver.Statements{Creation: r.CreationStatements, Renewal: r.RenewStatements, Revocation: r.RevocationStatements, NewOwner: r.ReassignOwnedTo}, nil
}

// set changes the password of a static role by the statements that it has now, as those of before
// may be why that failed. Without the role nobody could read a new password, so the present one
// stays.
func (d *databases) set(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	c, err := changeOf(data)
	if err != nil {
		return nil, err
	}
	r, err := staticRole(call.Tx, c.StaticRole)
	if fault.Is(err, fault.NotFound) {
		return func(context.Context, engine.Fence) error { return nil }, nil
	}
	if err != nil {
		return nil, err
	}
	return d.effect(call, data, func(ctx context.Context, server driver.Server, _ *target, c *peerv1.DatabaseChange, _ time.Time) error {
		a := &driver.Account{Name: c.Username, Password: c.Password}
		if err := warn(call, server.SetPassword(ctx, a, &driver.Statements{Rotation: r.Role.RotationStatements})); err != nil {
			return err
		}
		if err := server.Login(ctx, a); err != nil { // no failure: the account may be limited to other hosts
			call.Result = []byte("the login with the new password failed: " + fault.From(err).Msg)
			call.Warn("The rotation ran, but Conclave cannot log in as %q with the new password (%s). Unless the account is limited to other hosts, "+
				"check that rotation_statements change it, and that it is not locked or expired", a.Name, fault.From(err).Msg)
		}
		return nil
	})
}

// settled notes what is there now. An account that is dropped for sure needs its connection no
// more.
func (d *databases) settled(call *engine.Call, in *engine.Intent, last bool) error {
	c, err := changeOf(in.Data)
	if err != nil {
		return err
	}
	switch in.Kind {
	case setPassword:
		if err := settledStatic(call, c); err != nil {
			return err
		}
	case setRoot:
		if err := settledRoot(call, c); err != nil {
			return err
		}
	case dropAccount:
	default:
		return nil
	}
	if last {
		forgetAccount(call.Tx, c.Connection, c.Username)
	}
	return nil
}
