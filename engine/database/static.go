package database

import (
	"cmp"
	"context"
	"slices"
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

func noStaticRole(name string) error {
	return fault.New(fault.NotFound, "there is no static role %q; run 'conclave database static-role' to list static roles", name)
}

func staticRole(tx engine.Tx, name string) (*peerv1.DatabaseStaticRecord, error) {
	r, ok, err := engine.Load(tx, staticPath+name, new(peerv1.DatabaseStaticRecord))
	if err != nil || !ok || r.Role == nil {
		return nil, orNone(err, noStaticRole(name))
	}
	engine.CorrectTimes(tx, staticPath+name, &r.Rotated, &r.Next)
	return r, nil
}

// staticRoleOf names a static role of a connection, or none.
func staticRoleOf(tx engine.Tx, connection string, is func(*conclavev1.DatabaseStaticRole) bool) (name string, err error) {
	for path := range tx.Scan(staticPath, "") {
		name := strings.TrimPrefix(path, staticPath)
		if r, err := staticRole(tx, name); err != nil || r.Connection == connection && is(r.Role) {
			return name, err
		}
	}
	return "", nil
}

// has reports whether a static role looks after an account.
func has(r *conclavev1.DatabaseStaticRole, username string) bool {
	return username != "" && (r.Username == username || r.AlternateUsername == username)
}

// writeStatic has an account looked after from now on. A new one gets its first password at once,
// because others may know the present one.
func (d *databases) writeStatic(ctx context.Context, call *engine.Call, in *conclavev1.DatabaseStaticRole) (*conclavev1.DatabaseEmpty, error) {
	if err := engine.CheckItemName(call.Path); err != nil {
		return nil, err
	}
	r, err := staticRole(call.Tx, call.Path)
	isNew := fault.Is(err, fault.NotFound)
	if isNew {
		r, err = &peerv1.DatabaseStaticRecord{Role: new(conclavev1.DatabaseStaticRole)}, nil
	}
	if err != nil {
		return nil, err
	}
	before := proto.CloneOf(r.Role)
	engine.Update(r.Role, in)
	switch { // one takes the place of the other
	case in.RotationSchedule != "" && in.RotationPeriod == 0:
		r.Role.RotationPeriod = 0
	case in.RotationPeriod != 0 && in.RotationSchedule == "":
		r.Role.RotationSchedule, r.Role.RotationWindow = "", in.RotationWindow
	}
	if !isNew && (before.Username != r.Role.Username || before.DbName != r.Role.DbName || before.AlternateUsername != r.Role.AlternateUsername) {
		return nil, fault.New(fault.Invalid, "username, alternate_username and db_name of a static role cannot be changed; create another role")
	}
	p, err := checkStatic(call, r.Role)
	if err != nil {
		return nil, err
	}
	t, err := d.targetOf(call, r.Role.DbName)
	if err != nil {
		return nil, err
	}
	if err := checkNamesAccount(r.Role); err != nil && !t.kind.IgnoresRotation {
		return nil, err
	}
	if err := t.kind.CheckStatements(&driver.Statements{Rotation: r.Role.RotationStatements}); err != nil {
		return nil, err
	}
	if err := checkLabels(call, before, r.Role, isNew, r.Role.DbName); err != nil {
		return nil, err
	}
	if given := in.Password; given != "" {
		if r.Current.GetUsername() == r.Role.Username && r.Current.Password != given {
			r.Generation++
		}
		r.Current = &peerv1.DatabaseLogin{Username: r.Role.Username, Password: given}
	}
	if err := keepRotationTime(call, r, in.LastVaultRotation); err != nil {
		return nil, err
	}
	skip := r.Role.SkipImportRotation
	r.Role.Password, r.Role.LastVaultRotation, r.Role.NextVaultRotation = "", "", ""
	if isNew {
		r.Connection = t.id
		other, err := d.staticRoleOnServer(call.Tx, t, r.Role.Username, r.Role.AlternateUsername)
		if err != nil || other != "" {
			return nil, orNone(err, fault.New(fault.Invalid, "the static role %s already rotates the password of this account", other))
		}
	}
	if isNew || in.Password != "" {
		if err := t.hasAccounts(ctx, call, r.Role, in.Password); err != nil {
			return nil, err
		}
	}
	if isNew {
		if err := d.checkNoOtherLogin(call.Tx, t, r.Role.Username, r.Role.AlternateUsername); err != nil {
			return nil, err
		}
	}
	if isNew && !skip {
		err := rotate(ctx, call, t, r, p)
		if err == nil && r.Role.AlternateUsername != "" {
			call.Warn("Only the password of %q is rotated now. The other account keeps its present password until the next rotation; "+
				"run 'conclave database rotate %s --mount MOUNT' if others may know it", r.Pending.Username, advice.Quote(call.Path))
		}
		return empty(), err
	}
	since := call.Now
	if r.Rotated != 0 {
		since = time.Unix(r.Rotated, 0)
	}
	planStatic(call, r, p.next(since))
	return empty(), nil
}

func checkStatic(call *engine.Call, r *conclavev1.DatabaseStaticRole) (*plan, error) {
	if r.CredentialType == "" {
		r.CredentialType = byPassword
	}
	switch {
	case r.CredentialType != byPassword:
		return nil, fault.New(fault.Invalid, "credential_type of a static role must be %s", byPassword)
	case r.Username == "" || r.Username == r.AlternateUsername || len(r.Username)+len(r.AlternateUsername) > maxUsername:
		return nil, fault.New(fault.Invalid, "username must name a database account, and the optional alternate_username a different one")
	}
	if err := checkCredential(call, r.CredentialType, r.CredentialConfig); err != nil {
		return nil, err
	}
	if err := normalize(&r.RotationStatements); err != nil {
		return nil, err
	}
	return planOf(r)
}

// hasAccounts refuses accounts that are not there: their rotation would never succeed. That of the
// connection has a rotation of its own. A password that is given has to log in, because readers get
// it.
func (t *target) hasAccounts(ctx context.Context, call *engine.Call, r *conclavev1.DatabaseStaticRole, password string) error {
	onHold := call.Tx.OnHold("")
	_, err := engine.Ask(ctx, call, "accounts", func(ctx context.Context) (struct{}, error) {
		if onHold {
			return struct{}{}, nil
		}
		return struct{}{}, t.look(ctx, func(ctx context.Context, server driver.Server) error {
			all, err := server.Accounts(ctx)
			if err != nil {
				return err
			}
			for _, name := range []string{r.Username, r.AlternateUsername} {
				if name != "" && !slices.Contains(all, name) {
					return fault.New(fault.Invalid, "the account in username or alternate_username does not exist in the database; create it first")
				}
			}
			if password == "" {
				return nil
			}
			err = server.Login(ctx, &driver.Account{Name: r.Username, Password: password})
			if fault.Is(err, fault.Unauthenticated) {
				err = fault.New(fault.Invalid, "the database rejects this password for the account in username; correct it, or omit it to generate a new one")
			}
			return err
		})
	})
	if err == nil && has(r, t.Current.Username) {
		err = fault.New(fault.Invalid, "the connection logs in with this account; use 'conclave database rotate-root' to rotate its password")
	}
	return err
}

// planStatic saves a static role with the time of its next rotation.
func planStatic(call *engine.Call, r *peerv1.DatabaseStaticRecord, next time.Time) {
	engine.Reschedule(call.Tx, call.Path, &r.Next, next)
	call.Tx.Put(staticPath+call.Path, &engine.Record{Value: encode(r)})
}

// rotate begins to change a password. Of two accounts it takes the one that nobody is told of now,
// so that the other one works until the next time.
func rotate(ctx context.Context, call *engine.Call, t *target, r *peerv1.DatabaseStaticRecord, p *plan) error {
	password, err := t.newPassword(ctx, call, policyOf(r.Role.CredentialConfig, t), r.Role.RotationStatements)
	if err != nil {
		return err
	}
	_, stored, err := call.Tx.Get(staticPath + call.Path)
	if err != nil {
		return err
	}
	change := &peerv1.DatabaseChange{
		Connection: r.Connection, Password: password, StaticRole: call.Path, CreatesRole: !stored, FormerPending: r.Pending, FormerNext: r.Next,
	}
	r.Pending = &peerv1.DatabaseLogin{Username: r.Role.Username, Password: password}
	if other := r.Role.AlternateUsername; other != "" && r.Current.GetUsername() == r.Role.Username {
		r.Pending.Username = other
	}
	planStatic(call, r, p.next(call.Now))
	keepAccount(call.Tx, r.Connection, r.Pending.Username)
	change.Username = r.Pending.Username
	call.Intent = intentOf(setPassword, change)
	return nil
}

// withdrawnStatic restores a static role to what it was before a rejected rotation.
func withdrawnStatic(call *engine.Call, c *peerv1.DatabaseChange) error {
	r, err := staticRole(call.Tx, c.StaticRole)
	if fault.Is(err, fault.NotFound) {
		return nil
	}
	if err != nil || r.Pending.GetPassword() != c.Password {
		return err
	}
	call.Path = c.StaticRole
	if c.CreatesRole {
		engine.Reschedule(call.Tx, call.Path, &r.Next, time.Time{})
		call.Tx.Delete(staticPath + call.Path)
		return nil
	}
	next := r.Next
	switch {
	case c.FormerNext > call.Now.Unix(): // a manual rotation, which must not postpone the scheduled one
		next = min(next, c.FormerNext)
	case r.Role.RotationWindow == 0:
		next = min(next, call.Now.Add(engine.RetryRejected).Unix())
	}
	if c.FormerNext <= call.Now.Unix() {
		markOverdue(call.Tx, c.StaticRole, r)
	}
	r.Pending = c.FormerPending
	planStatic(call, r, time.Unix(next, 0))
	return nil
}

// settledStatic makes the new password the present one.
func settledStatic(call *engine.Call, c *peerv1.DatabaseChange) error {
	r, err := staticRole(call.Tx, c.StaticRole)
	if fault.Is(err, fault.NotFound) { // it was deleted meanwhile
		return nil
	}
	if err != nil || r.Pending.GetUsername() != c.Username || r.Pending.GetPassword() != c.Password {
		return err
	}
	call.Tx.Delete(overduePath + c.StaticRole)
	r.Current, r.Pending, r.Rotated = r.Pending, nil, call.Now.Unix()
	r.Generation, r.Unverified = r.Generation+1, string(call.Result)
	return staticRoles.Put(call.Tx, c.StaticRole, r)
}

func (d *databases) rotateStatic(ctx context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseEmpty, error) {
	return empty(), d.rotateNow(ctx, call)
}

func (d *databases) rotateNow(ctx context.Context, call *engine.Call) error {
	r, err := staticRole(call.Tx, call.Path)
	if err != nil {
		return err
	}
	p, err := planOf(r.Role)
	if err != nil {
		return err
	}
	c, err := connectionAt(call.Tx, r.Connection)
	if err != nil {
		return err
	}
	t, err := d.target(c, call.Options)
	if err != nil {
		return err
	}
	return rotate(ctx, call, t, r, p)
}

// due rotates a password on its schedule. It skips to the next turn if a delayed rotation has only
// just finished, or if the rotation window has passed.
func (d *databases) due(ctx context.Context, call *engine.Call) error {
	r, err := staticRole(call.Tx, call.Path)
	if fault.Is(err, fault.NotFound) {
		return nil
	}
	if err != nil || !engine.ConfirmDue(call, r.Next) {
		return err
	}
	p, err := planOf(r.Role)
	if err != nil {
		return err
	}
	if r.Rotated >= r.Next || p.missed(time.Unix(r.Next, 0), call.Now) {
		planStatic(call, r, p.next(call.Now))
		return nil
	}
	return d.rotateNow(ctx, call)
}

func readStatic(_ context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseStaticRole, error) {
	r, err := staticRole(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	problem, err := overdue(call.Tx, call.Path, r)
	if err != nil {
		return nil, err
	}
	if problem != "" {
		call.Warn("The password is overdue: %s", problem)
	}
	out := r.Role
	showStatements(call, &out.RotationStatements)
	out.LastVaultRotation, out.NextVaultRotation = moment(r.Rotated), moment(r.Next)
	return out, nil
}

func moment(seconds int64) string {
	if seconds == 0 {
		return ""
	}
	return time.Unix(seconds, 0).UTC().Format(time.RFC3339)
}

func staticForm(fields map[string]any) {
	delete(fields, "password")
	delete(fields, "skip_import_rotation")
	roleForm(fields)
	withoutEmpty(fields)
}

// served returns the login that readers get, or nil.
func served(r *peerv1.DatabaseStaticRecord) *peerv1.DatabaseLogin {
	return cmp.Or(r.Current, r.Pending)
}

// staticCredentials answers both passwords while the database may have either one.
func staticCredentials(_ context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseStaticCredentials, error) {
	r, err := staticRole(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	now := served(r)
	if now == nil {
		return nil, fault.New(fault.Precondition, "the current password is not known; run 'conclave database rotate %s --mount MOUNT' to set a new one", advice.Quote(call.Path))
	}
	out := &conclavev1.DatabaseStaticCredentials{
		Username: now.Username, Password: now.Password, Ttl: uint64(max(r.Next-call.Now.Unix(), 0)),
		RotationPeriod: r.Role.RotationPeriod, RotationSchedule: r.Role.RotationSchedule, RotationWindow: r.Role.RotationWindow,
		LastVaultRotation: moment(r.Rotated), NextVaultRotation: moment(r.Next),
	}
	if r.Pending != nil {
		out.Pending = &conclavev1.DatabasePendingCredentials{Username: r.Pending.Username, Password: r.Pending.Password}
	}
	return out, nil
}

func deleteStatic(_ context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseEmpty, error) {
	r, err := staticRole(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	engine.Reschedule(call.Tx, call.Path, &r.Next, time.Time{})
	call.Tx.Delete(staticPath + call.Path)
	call.Tx.Delete(overduePath + call.Path)
	return empty(), nil
}
