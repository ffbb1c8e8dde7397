package ldap

import (
	"context"
	"slices"
	"strings"

	goldap "github.com/go-ldap/ldap/v3"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/nametemplate"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// beginRotation stores an account with a pending password, which setEffect then sends.
func beginRotation(ctx context.Context, call *engine.Call, path string, r *peerv1.LDAPAccountRecord) error {
	t, err := targetOf(call)
	if err != nil {
		return err
	}
	password, err := engine.NewPassword(ctx, call, "password", t.Config.PasswordPolicy)
	if err != nil {
		return err
	}
	_, exists, err := call.Tx.Get(path)
	if err != nil {
		return err
	}
	r.Pending = append(r.Pending, password)
	change := &peerv1.LDAPPasswordChange{Record: path, Dn: r.Dn, Password: password, CreatesRole: !exists}
	if call.Intent, err = intentOf(setPassword, directory.Fold(r.Dn), change); err != nil {
		return err
	}
	return engine.Store(call.Tx, path, r)
}

// rotation decodes an intent, and loads its account. A deleted account is empty.
func rotation(call *engine.Call, data []byte) (*peerv1.LDAPPasswordChange, *peerv1.LDAPAccountRecord, error) {
	change := new(peerv1.LDAPPasswordChange)
	if err := proto.Unmarshal(data, change); err != nil {
		return nil, nil, err
	}
	r, _, err := loadAccount(call.Tx, change.Record)
	return change, r, err
}

// setPassword uses RFC 3062 for OpenLDAP, which would store a modified userPassword in cleartext.
// Known has the passwords that the account may have now, which pwdSafeModify requires.
func (t *target) setPassword(conn *directory.Conn, dn, password string, known ...string) error {
	if !t.isAD() {
		_, err := conn.PasswordModify(goldap.NewPasswordModifyRequest(dn, "", password))
		if !directory.NeedsOldPassword(err) {
			return err
		}
		for _, old := range known {
			if old == "" {
				continue
			}
			_, failure := conn.PasswordModify(goldap.NewPasswordModifyRequest(dn, old, password))
			if !goldap.IsErrorWithCode(failure, goldap.LDAPResultUnwillingToPerform) { // the result for a wrong old password
				return failure
			}
		}
		return err
	}
	request := goldap.NewModifyRequest(dn, nil)
	request.Replace("unicodePwd", []string{unicodePwd(password)})
	return conn.Modify(request)
}

func unicodePwd(password string) string { return nametemplate.UTF16LE(`"` + password + `"`) }

// changeOwnPassword needs no permission to reset passwords, which an account in Active Directory
// usually lacks for itself.
func (t *target) changeOwnPassword(conn *directory.Conn, dn, password string) error {
	request := goldap.NewModifyRequest(dn, nil)
	request.Delete("unicodePwd", []string{unicodePwd(t.Password)})
	request.Add("unicodePwd", []string{unicodePwd(password)})
	return conn.Modify(request)
}

func nothingToDo(context.Context, engine.Fence) error { return nil }

func setEffect(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	change, r, err := rotation(call, data)
	if err != nil {
		return nil, err
	}
	if r.Password != change.Password && !slices.Contains(r.Pending, change.Password) {
		return nothingToDo, nil // the role was deleted, so nobody could read the password
	}
	t, err := lastTarget(call)
	return func(ctx context.Context, _ engine.Fence) error {
		return t.client().Use(ctx, func(conn *directory.Conn) error {
			state, err := t.checkUnlocked(ctx, conn, r, call.Now)
			if engine.IsRejected(err) && r.Password == change.Password { // locked after the change, which core only repeats
				return nil
			}
			if err != nil {
				return err
			}
			return t.rotate(call, conn, change, state, t.knownPasswords(change, r))
		})
	}, err
}

// knownPasswords omits a password that was set in another directory, which this one must not see.
func (t *target) knownPasswords(change *peerv1.LDAPPasswordChange, r *peerv1.LDAPAccountRecord) []string {
	if change.Record != configPath && r.Destination != t.destination() {
		return nil
	}
	return append([]string{r.Password}, r.Pending...)
}

func (t *target) rotate(call *engine.Call, conn *directory.Conn, change *peerv1.LDAPPasswordChange, state directory.State, known []string) error {
	own := change.Record == configPath
	failure := t.setPassword(conn, change.Dn, change.Password, known...)
	if own && t.isAD() && goldap.IsErrorWithCode(failure, goldap.LDAPResultInsufficientAccessRights) {
		failure = t.changeOwnPassword(conn, change.Dn, change.Password)
	}
	if failure != nil && !directory.Declined(failure) {
		return outcome("set the password", failure)
	}
	// A password history rejects the repetition of a change that has succeeded.
	works, mustChange, err := t.activate(conn, change.Dn, change.Password)
	warning := unverified
	switch {
	case err != nil, works && !mustChange:
		return err
	case works:
		warning = restricted
	case failure != nil:
		return outcome("set the password", failure)
	case own: // both passwords stay known
		return fault.New(fault.Precondition, "%s", unverified)
	case state.Barred != "":
		warning = "the directory accepted the new password, but the account is " + state.Barred
	}
	call.Warn("The password was rotated: %s", warning)
	call.Result = []byte(warning)
	return nil
}

const unverified = "the directory accepted the new password, but rejects a bind with it; check whether the account is disabled or locked"

// promotePassword makes a pending password the current one.
func promotePassword(call *engine.Call, in *engine.Intent) error {
	change, r, err := rotation(call, in.Data)
	if err != nil || !slices.Contains(r.Pending, change.Password) {
		return err
	}
	t, err := lastTarget(call)
	if err != nil {
		return err
	}
	r.Previous, r.PreviousDestination = r.Password, r.Destination
	r.Password, r.Destination, r.Pending = change.Password, t.destination(), r.Pending[slices.Index(r.Pending, change.Password)+1:]
	r.Rotated, r.Rejected, r.Warning = call.Now.Unix(), false, string(call.Result)
	r.Generation++
	setAlarm(call.Tx, change.Record, false)
	if r.Role != nil {
		schedule(call.Tx, change.Record, r, r.Rotated+int64(r.Role.RotationPeriod))
	}
	return engine.Store(call.Tx, change.Record, r)
}

// withdrawn forgets a pending password that the directory certainly does not have.
func withdrawn(call *engine.Call, in *engine.Intent, certain bool) error {
	if in.Kind != setPassword || !certain {
		return nil
	}
	change, r, err := rotation(call, in.Data)
	if err != nil || !slices.Contains(r.Pending, change.Password) {
		return err
	}
	if change.CreatesRole {
		removeStatic(call.Tx, change.Record, r)
		return nil
	}
	r.Pending, r.Rejected = slices.DeleteFunc(r.Pending, func(p string) bool { return p == change.Password }), true
	setAlarm(call.Tx, change.Record, r.Role != nil)
	return engine.Store(call.Tx, change.Record, r)
}

func rejection(path string) string {
	return "the directory rejected the last rotation, or the account is locked; write to " + rotatePath(path) + " to retry and see the cause"
}

// setAlarm raises or clears the alarm about the rejected rotation of a static role. Each role has
// its own record, because concurrent rotations would overwrite the list of engine.SetAlarms.
func setAlarm(tx engine.Tx, path string, raised bool) {
	at := strings.TrimSuffix(engine.AlarmPattern, "*") + path
	if raised {
		tx.Put(at, &engine.Record{Index: engine.Index{Description: rejection(path)}})
	} else {
		tx.Delete(at)
	}
}

func setStep(ctx context.Context, call *engine.Call, _ engine.Rotation) (err error) {
	var static bool
	if call.Path, static = strings.CutPrefix(call.Path, staticPrefix); static {
		_, err = rotateStatic(ctx, call, nil)
	} else {
		_, err = rotateRoot(ctx, call, new(conclavev1.LDAPRotateRootRequest))
	}
	return err
}
