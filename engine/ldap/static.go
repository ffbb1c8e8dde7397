package ldap

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const minPeriod = 5 // seconds

var staticRoles = engine.Collection[*peerv1.LDAPAccountRecord]{Pattern: staticPrefix + "{name}", Kind: "static role"}

func staticRole(call *engine.Call) (*peerv1.LDAPAccountRecord, error) {
	r, err := staticRoles.Get(call.Tx, call.Path)
	engine.CorrectTimes(call.Tx, staticPrefix+call.Path, &r.Rotated, &r.Next)
	if err == nil && r.Role == nil {
		err = fault.New(fault.Internal, "cannot use the stored static role: it is corrupt, or a newer version wrote it")
	}
	return r, err
}

func writeStatic(ctx context.Context, call *engine.Call, in *conclavev1.LDAPStaticRole) (*conclavev1.Nothing, error) {
	r, exists, err := loadAccount(call.Tx, staticPrefix+call.Path)
	if err := cmp.Or(engine.CheckItemName(call.Path), err); err != nil {
		return nil, err
	}
	t, err := targetOf(call)
	if err != nil {
		return nil, err
	}
	before := cmp.Or(r.Role, new(conclavev1.LDAPStaticRole))
	r.Role = proto.CloneOf(before)
	engine.Update(r.Role, in)
	r.Role.SkipImportRotation, r.Role.LastVaultRotation, r.Role.Password = nil, "", nil
	imported := !exists && in.GetSkipImportRotation() && call.Tx.OnHold("")
	if in.Password != nil && !imported {
		return nil, fault.New(fault.Invalid, "only an import from Vault can set password; omit it")
	}
	if exists && (r.Role.Username != before.Username || r.Role.Dn != before.Dn) {
		return nil, fault.New(fault.Invalid, "username and dn of a static role cannot be changed; delete the role and create it again")
	}
	if err := cmp.Or(checkStatic(r.Role), checkLabels(call, before, r.Role, exists)); err != nil {
		return nil, err
	}
	if !exists && !imported {
		if r.Dn, err = t.claim(ctx, call, r.Role); err != nil {
			return nil, err
		}
	}
	path := staticPrefix + call.Path
	if r.Role.RotationPeriod != before.RotationPeriod {
		schedule(call.Tx, path, r, cmp.Or(r.Rotated, call.Now.Unix())+int64(r.Role.RotationPeriod))
	}
	if imported {
		return new(conclavev1.Nothing), t.takeOver(ctx, call, r, in)
	}
	if skip := cmp.Or(in.SkipImportRotation, &t.Config.SkipStaticRoleImportRotation); !exists && !*skip {
		return new(conclavev1.Nothing), beginRotation(ctx, call, path, r)
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, path, r)
}

func checkStatic(r *conclavev1.LDAPStaticRole) error {
	switch {
	case r.Username == "":
		return fault.New(fault.Invalid, "username is required")
	case r.RotationPeriod < minPeriod || r.RotationPeriod > engine.Century:
		return fault.New(fault.Invalid, "rotation_period is required, and must be between %ds and 100 years", minPeriod)
	}
	return cmp.Or(engine.CheckLine("username", r.Username, 1024), directory.CheckDN("dn", r.Dn))
}

// claim finds the account of a new static role, and reserves it for that role.
func (t *target) claim(ctx context.Context, call *engine.Call, role *conclavev1.LDAPStaticRole) (string, error) {
	if role.Dn == "" && t.Config.Userdn == "" {
		return "", fault.New(fault.Invalid, "specify dn, or write userdn to the config so that the account can be searched for")
	}
	dn, err := t.askDN(ctx, call, func(conn *directory.Conn) (string, error) {
		dn, err := t.find(conn, role)
		if err != nil {
			return "", err
		}
		if dn == "" {
			return "", fault.New(fault.Invalid, "the directory has no such account, or more than one; check dn, or username with userdn and userattr")
		}
		own, err := t.ownDN(conn)
		if directory.Fold(own) == directory.Fold(dn) {
			return "", fault.New(fault.Invalid, "this account is binddn; use rotate-root to rotate its password")
		}
		return dn, err
	})
	if err != nil {
		return "", err
	}
	if err := checkUnowned(call.Tx, dn); err != nil {
		return "", err
	}
	call.Tx.Put(ownerPath(dn), &engine.Record{Value: []byte(call.Path)})
	return dn, nil
}

func (t *target) find(conn *directory.Conn, role *conclavev1.LDAPStaticRole) (string, error) {
	if role.Dn != "" {
		return spelling(conn, role.Dn)
	}
	c, name := t.Config, role.Username
	if strings.EqualFold(c.Userattr, "userPrincipalName") && c.Upndomain != "" && !strings.Contains(name, "@") {
		name += "@" + c.Upndomain
	}
	return findOne(conn, c.Userdn, c.Userattr, name)
}

func ownerPath(dn string) string {
	return fmt.Sprintf("%s%x", ownerPrefix, sha256.Sum256([]byte(directory.Fold(dn))))
}

func checkUnowned(tx engine.Tx, dn string) error {
	owner, owned, err := tx.Get(ownerPath(dn))
	if owned {
		return fault.New(fault.Invalid, "the static role %s already rotates the password of this account", owner.Value)
	}
	return err
}

// schedule replaces the planned rotation of a static role. The caller stores the record.
func schedule(tx engine.Tx, path string, r *peerv1.LDAPAccountRecord, next int64) {
	engine.Reschedule(tx, strings.TrimPrefix(path, staticPrefix), &r.Next, engine.UnixTime(next))
}

func due(ctx context.Context, call *engine.Call) error {
	path := staticPrefix + call.Path
	r, exists, err := loadAccount(call.Tx, path)
	if err != nil || !exists || !engine.ConfirmDue(call, r.Next) {
		return err
	}
	// A success replaces this time, which is the retry after a rejection.
	retry := min(time.Duration(r.Role.GetRotationPeriod())*time.Second, engine.RetryRejected)
	schedule(call.Tx, path, r, call.Now.Add(retry).Unix())
	return beginRotation(ctx, call, path, r)
}

func rotateStatic(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	r, err := staticRole(call)
	if err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), beginRotation(ctx, call, staticPrefix+call.Path, r)
}

func readStatic(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LDAPStaticRole, error) {
	r, err := staticRole(call)
	if err != nil {
		return nil, err
	}
	if r.Rejected {
		call.Warn("The password was not rotated: %s", rejection(staticPrefix+call.Path))
	}
	r.Role.LastVaultRotation = timeText(r.Rotated)
	return r.Role, nil
}

func staticCredentials(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LDAPStaticCredentials, error) {
	r, err := staticRole(call)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.LDAPStaticCredentials{
		Username: r.Role.Username, Dn: r.Dn, Password: r.Password, LastPassword: r.Previous,
		LastVaultRotation: timeText(r.Rotated), RotationPeriod: r.Role.RotationPeriod, Ttl: uint64(max(r.Next-call.Now.Unix(), 0)),
	}
	if n := len(r.Pending); n > 0 {
		out.Password, out.PendingPassword = cmp.Or(r.Password, r.Pending[n-1]), &r.Pending[n-1]
	}
	if out.Password == "" {
		return nil, fault.New(fault.Precondition, "the current password is not known; write to rotate-role/%s to set a new one", call.Path)
	}
	return out, nil
}

func deleteStatic(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	r, err := staticRoles.Get(call.Tx, call.Path)
	if err == nil {
		removeStatic(call.Tx, staticPrefix+call.Path, r)
	}
	return new(conclavev1.Nothing), err
}

func removeStatic(tx engine.Tx, path string, r *peerv1.LDAPAccountRecord) {
	schedule(tx, path, r, 0)
	setAlarm(tx, path, false)
	tx.Delete(ownerPath(r.Dn))
	tx.Delete(path)
}
