package scenarios_test

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/otp/otptest"
)

// Only logins were challenged, so the password alone could change the account.
func TestAccountChangesNeedAPasscode(t *testing.T) {
	for route, input := range map[string]fields{"password": {"new_password": annPassword["password"]}, "totp": {}} {
		t.Run(route, func(t *testing.T) {
			w, path := newMFAWorld(t), "auth/userpass/"+route+"/"
			with := func(passcode string) fields {
				input["password"], input["mfa_passcode"] = annPassword["password"], passcode
				return input
			}
			w.Succeeds(write, path+"ann", with("")) // nothing is enforced
			w.enforce("auth_method_types", "userpass")
			w.Succeeds(write, "auth/userpass/users/bob", annPassword)
			w.Succeeds(write, path+"bob", with("")) // not enrolled

			before := w.Node.Index()
			if w.FailsWith("add the field mfa_passcode", write, path+"ann", with("")); w.Node.Index() != before {
				t.Error("the password alone has changed something")
			}
			w.Succeeds(write, path+"ann", with(w.code()))
			for range 5 {
				w.FailsWith("already used", write, path+"ann", with(w.code()))
			}
			w.FailsWith("too many wrong passcodes", write, validate, w.begin(w.code()))

			w.wait(time.Minute)
			second := w.addMethod("second")
			code := otptest.Code(w, w.enroll(second), w.Node.Clock)
			w.Succeeds(write, "identity/mfa/login-enforcement/ann", fields{"mfa_method_ids": second, "identity_entity_ids": w.entity})
			w.FailsWith("requires a passcode", write, path+"ann", with("app:"+w.code()))
			w.Succeeds(write, path+"ann", with("app:"+w.code()+",second:"+code))
		})
	}
}

// A wrong passcode commits its count, which must not include the change.
func TestWrongPasscodeKeepsThePassword(t *testing.T) {
	w := enforced(t)
	w.FailsWith("incorrect", write, "auth/userpass/password/ann",
		fields{"password": annPassword["password"], "new_password": "green table in the sun", "mfa_passcode": "0"})
	w.Succeeds(write, validate, w.begin(w.code()))
}
