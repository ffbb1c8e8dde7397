package database

import (
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// patience is how long a route waits for a database.
const patience = 10 * time.Second

func (d *databases) writeConfig(ctx context.Context, call *engine.Call, in *conclavev1.DatabaseConfig) (*conclavev1.DatabaseEmpty, error) {
	if err := engine.CheckItemName(call.Path); err != nil {
		return nil, err
	}
	c, err := connectionNamed(call.Tx, call.Path)
	isNew := fault.Is(err, fault.NotFound)
	if isNew {
		c, err = newConnection(ctx, call)
	}
	if err != nil {
		return nil, err
	}
	before := proto.CloneOf(c.DatabaseConnectionRecord)
	if err := c.update(in); err != nil {
		return nil, err
	}
	if d.needsDefaultTLS(before.Config, c.Config, in) {
		c.Config.Tls = true
	}
	if err := checkLabels(call, before.Config, c.Config, isNew, ""); err != nil {
		return nil, err
	}
	if _, err := d.check(c.Config); err != nil {
		return nil, err
	}
	t, err := d.target(c, call.Options)
	if err != nil {
		return nil, err
	}
	if err := checkUserNames(c.Config.UsernameTemplate); err != nil {
		return nil, err
	}
	if err := d.checkRoot(call.Tx, t); err != nil {
		return nil, err
	}
	to, err := t.recipients()
	if err != nil {
		return nil, err
	}
	if err := d.keepPassword(c, before, to, in.Password != "", call.Options); err != nil {
		return nil, err
	}
	if err := t.checkReplacement(ctx, call, before); err != nil {
		return nil, err
	}
	if !isNew && in.Password != "" && in.Password != before.Current.Password {
		c.Generation++
	}
	d.warnIfMoved(call, &connection{DatabaseConnectionRecord: before}, t)
	if err := d.renewed(ctx, call, t, in.VerifyConnection == nil || *in.VerifyConnection); err != nil {
		return nil, err
	}
	if len(c.Config.AllowedRoles) == 0 {
		call.Warn("No role may use this connection yet; set allowed_roles")
	}
	c.save(call.Tx)
	call.Tx.Put(configPath+call.Path, &engine.Record{Value: []byte(c.id)})
	return empty(), nil
}

// checkRoot judges how the connection changes its own password. An account of a static role would
// get another one from there, and lock the connection out.
func (d *databases) checkRoot(tx engine.Tx, t *target) error {
	role, err := d.staticRoleOnServer(tx, t, t.Config.Username)
	if err != nil || role != "" {
		return orNone(err, fault.New(fault.Invalid, "the static role %s rotates the password of this account; give the connection its own account", role))
	}
	if err := normalize(&t.Config.RootRotationStatements); err != nil {
		return err
	}
	return t.kind.CheckStatements(&driver.Statements{Rotation: t.Config.RootRotationStatements})
}

func newConnection(ctx context.Context, call *engine.Call) (*connection, error) {
	id, err := engine.Ask(ctx, call, "id", func(context.Context) (string, error) { return rand.Text()[:16], nil })
	return &connection{id, false, &peerv1.DatabaseConnectionRecord{Config: new(conclavev1.DatabaseConfig), Current: new(peerv1.DatabaseLogin)}}, err
}

// update changes the settings by those that were given. The password is kept apart from them.
func (c *connection) update(in *conclavev1.DatabaseConfig) error {
	before := c.Config.Username
	engine.Update(c.Config, in)
	if c.Config.Username != before || in.Password != "" {
		c.Current = &peerv1.DatabaseLogin{Username: c.Config.Username, Password: in.Password}
	}
	c.Config.Password, c.Config.VerifyConnection = "", in.VerifyConnection
	if c.Config.TlsCertificate != "" && c.Config.TlsCertificateKey != "" {
		return fault.New(fault.Invalid, "set either tls_certificate_key, or tls_certificate and private_key")
	}
	return nil
}

// renewed closes what this node has open by former settings, and verifies the new ones. A missing
// privilege is only a warning: the operator may grant it later.
func (d *databases) renewed(ctx context.Context, call *engine.Call, t *target, verify bool) error {
	verify = verify && !call.Tx.OnHold("")
	warnings, err := engine.Ask(ctx, call, "connection", func(ctx context.Context) (warnings []string, err error) {
		d.pools.drop(t.id)
		if !verify {
			return nil, nil
		}
		err = t.look(ctx, func(ctx context.Context, server driver.Server) error {
			problems, err := server.Check(ctx)
			if err != nil && !fault.Is(err, fault.Invalid) {
				problems, err = []string{"its privileges could not be checked: " + fault.From(err).Msg}, nil
			}
			for _, problem := range problems {
				warnings = append(warnings, "The connection is unhealthy: "+problem)
			}
			if warning, _ := replicaWarning(ctx, server); warning != "" { // health reports the error
				warnings = append(warnings, warning)
			}
			return err
		})
		if err != nil {
			err = fault.Wrap(err, fault.Invalid, "%s; set verify_connection=false to store the settings anyway", fault.From(err).Msg)
		}
		return warnings, err
	})
	for _, warning := range warnings {
		call.Warn("%s", warning)
	}
	return err
}

// look opens a server for a moment.
func (t *target) look(ctx context.Context, do func(context.Context, driver.Server) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	server, err := t.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer server.Close()
	return explain(do(ctx, server))
}

// deleteConfig hides a connection. It goes once no account needs it.
func deleteConfig(_ context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseEmpty, error) {
	c, err := connectionNamed(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	role, err := staticRoleOf(call.Tx, c.id, func(*conclavev1.DatabaseStaticRole) bool { return true })
	if err != nil || role != "" {
		return nil, orNone(err, fault.New(fault.Precondition, "the static role %s uses this connection; delete the role first", role))
	}
	call.Tx.Delete(configPath + call.Path)
	c.hidden = true
	c.save(call.Tx)
	return empty(), nil
}

func (d *databases) reset(ctx context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseEmpty, error) {
	c, err := connectionNamed(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	t, err := d.target(c, call.Options)
	if err == nil {
		err = d.renewed(ctx, call, t, true)
	}
	return empty(), err
}
