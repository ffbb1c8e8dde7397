package scenarios_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/otp/otptest"
)

type fields = map[string]any

const (
	totp, validate = "identity/mfa/method/totp", "sys/mfa/validate"
	annLogin       = "auth/userpass/login/ann"
)

var annPassword = fields{"password": "violet sofa in the rain"}

// mfaWorld has the user ann, who has enrolled in the method "app". Nothing is enforced yet.
type mfaWorld struct {
	*coretest.Stage
	method, entity, key string
}

func newMFAWorld(t *testing.T) *mfaWorld {
	t.Parallel()
	sso := coretest.Directory("sso", false)
	sso.Auth.Authenticate = func(_ context.Context, _ *engine.Call, _, proof string) (*engine.Login, error) {
		return &engine.Login{Alias: proof, Name: proof}, nil
	}
	w := &mfaWorld{Stage: coretest.New(t, coretest.Options{Methods: []engine.Engine{userpass.WeakEngine(), sso}}).Unseal()}
	w.Succeeds(write, "sys/auth/userpass", fields{"type": "userpass"})
	w.Succeeds(write, "sys/auth/sso", fields{"type": "sso"})
	w.Succeeds(write, "auth/userpass/users/ann", annPassword)
	w.entity = w.Succeeds(write, annLogin, annPassword)["entity_id"].(string)
	w.method = w.addMethod("app")
	w.key = w.enroll(w.method)
	return w
}

func (w *mfaWorld) addMethod(name string) string {
	settings := fields{"method_name": name, "issuer": "Example", "digits": 8, "algorithm": "SHA256", "enable_self_enrollment": true}
	return w.Succeeds(write, totp, settings)["method_id"].(string)
}

func (w *mfaWorld) enroll(method string) string {
	key, _ := w.Succeeds(write, totp+"/admin-generate", fields{"method_id": method, "entity_id": w.entity})["url"].(string)
	return key
}

func (w *mfaWorld) enforce(field string, value any) *mfaWorld {
	w.Succeeds(write, "identity/mfa/login-enforcement/staff", fields{"mfa_method_ids": w.method, field: value})
	return w
}

func enforced(t *testing.T) *mfaWorld { return newMFAWorld(t).enforce("auth_method_types", "userpass") }

func (w *mfaWorld) wait(d time.Duration) { w.Node.Clock = w.Node.Clock.Add(d) }

func (w *mfaWorld) code() string { return otptest.Code(w, w.key, w.Node.Clock) }

// begin logs in, and returns the input that completes the login with a passcode.
func (w *mfaWorld) begin(passcode string) fields {
	w.Helper()
	out := w.Succeeds(write, annLogin, annPassword)
	if out["client_token"] != "" {
		w.Fatal("the password alone gets a token")
	}
	return fields{"mfa_request_id": out["mfa_requirement"].(fields)["mfa_request_id"], "mfa_payload": fields{w.method: []string{passcode}}}
}

func (w *mfaWorld) withHeader(values ...string) (*conclavev1.LoginResponse, error) {
	input, _ := json.Marshal(annPassword)
	r := w.Request(write, annLogin, &conclavev1.LoginRequest{Input: input})
	r.MFA = values
	out, err := w.Do(r)
	response, _ := out.(*conclavev1.LoginResponse)
	return response, err
}

func TestTwoPhases(t *testing.T) {
	for _, kind := range []string{"service", "batch"} {
		t.Run(kind, func(t *testing.T) {
			w := enforced(t)
			w.Succeeds(write, "auth/userpass/users/ann", fields{"token_type": kind, "token_policies": "dev", "token_max_ttl": "10m"})
			input := w.begin(w.code())
			w.FailsWith("requires a passcode", write, validate, fields{"mfa_request_id": input["mfa_request_id"]})
			issued := w.Succeeds(write, validate, input)
			got := w.Succeeds(write, "auth/token/lookup", fields{"token": issued["client_token"]})
			if got["type"] != kind || got["entity_id"] != w.entity || got["path"] != annLogin || got["ttl"] != 600.0 || fmt.Sprint(got["policies"]) != "[default dev]" {
				t.Errorf("the token is not that of the login: %v", got)
			}
			w.FailsWith("request ID", write, validate, input)
		})
	}
}

func TestPasscodeIsAcceptedOnce(t *testing.T) {
	w := enforced(t)
	code := w.code()
	var logins sync.WaitGroup
	var passed atomic.Int32
	for _, spelling := range []string{code, code[:4] + " " + code[4:], "passcode=" + code, code + " "} {
		logins.Go(func() {
			if out, _ := w.withHeader("app:" + spelling); out.GetToken() != "" {
				passed.Add(1)
			}
		})
	}
	if logins.Wait(); passed.Load() != 1 {
		t.Errorf("%d logins passed with one passcode", passed.Load())
	}
	w.FailsWith("already used", write, validate, w.begin(code))
}

// A new login with the right password must not reset the count.
func TestWrongPasscodesLock(t *testing.T) {
	w := enforced(t)
	for range 4 {
		w.FailsWith("incorrect", write, validate, w.begin("0"))
	}
	if _, err := w.withHeader("app:0"); !fault.Is(err, fault.Denied) {
		t.Fatal(err)
	}
	w.FailsWith("try again in 1m0s", write, validate, w.begin(w.code()))
	w.wait(time.Minute)
	w.FailsWith("incorrect", write, validate, w.begin("0"))
	w.FailsWith("try again in 2m0s", write, validate, w.begin(w.code()))
	w.wait(2 * time.Minute)
	w.Succeeds(write, validate, w.begin(w.code()))
}

func TestSelectors(t *testing.T) {
	for field, value := range map[string]func(*mfaWorld) any{
		"auth_method_types":     func(*mfaWorld) any { return "userpass" },
		"auth_method_accessors": func(w *mfaWorld) any { return w.Succeeds(engine.Read, "sys/auth/userpass", nil)["accessor"] },
		"identity_entity_ids":   func(w *mfaWorld) any { return w.entity },
		"identity_group_ids": func(w *mfaWorld) any {
			inner := w.Succeeds(write, "identity/group", fields{"name": "inner", "member_entity_ids": w.entity})["id"]
			return w.Succeeds(write, "identity/group", fields{"name": "outer", "member_group_ids": inner})["id"]
		},
	} {
		t.Run(field, func(t *testing.T) {
			w := newMFAWorld(t)
			w.FailsWith("item 1 of "+field, write, "identity/mfa/login-enforcement/staff", fields{"mfa_method_ids": w.method, field: "typo"})
			w.enforce(field, value(w))
			if w.Succeeds(write, "auth/sso/login", fields{"name": "bob"})["client_token"] == "" {
				t.Error("another login requires MFA")
			}
			merged := w.Succeeds(write, "identity/entity", fields{"name": "merged"})["id"]
			w.Succeeds(write, "identity/entity/merge", fields{"from_entity_ids": w.entity, "to_entity_id": merged})
			w.Succeeds(write, validate, w.begin(w.code()))
		})
	}
}

func TestExternalGroupAppliesToTheFirstLogin(t *testing.T) {
	w := newMFAWorld(t)
	group := w.Succeeds(write, "identity/group", fields{"name": "admins", "type": "external"})["id"]
	w.Succeeds(write, "identity/group-alias", fields{"name": "admins", "canonical_id": group, "mount_accessor": w.Succeeds(engine.Read, "sys/auth/sso", nil)["accessor"]})
	w.enforce("identity_group_ids", group)
	if w.Succeeds(write, "auth/sso/login", fields{"name": "bob", "member_group_ids": "admins"})["client_token"] != "" {
		t.Error("a new member needs no passcode")
	}
}

func TestEachEnforcementApplies(t *testing.T) {
	w := enforced(t)
	input, other := w.begin(w.code()), w.addMethod("other")
	w.Succeeds(write, "identity/mfa/login-enforcement/more", fields{"mfa_method_ids": other, "identity_entity_ids": w.entity})
	w.FailsWith("not enrolled", write, validate, input)
	input["mfa_payload"].(fields)["other"] = []string{otptest.Code(t, w.enroll(other), w.Node.Clock)}
	w.Succeeds(write, validate, input)
	w.FailsWith("enforcement more uses", engine.Delete, totp+"/"+other, nil)
}

func TestChangesBetweenThePhases(t *testing.T) {
	for name, c := range map[string]struct {
		message string
		change  func(*mfaWorld)
	}{
		"expired":         {"request ID", func(w *mfaWorld) { w.wait(5 * time.Minute) }},
		"method disabled": {"request ID", func(w *mfaWorld) { w.Succeeds(engine.Delete, "sys/auth/userpass", nil) }},
		"entity disabled": {"disabled", func(w *mfaWorld) { w.Succeeds(write, "identity/entity/id/"+w.entity, fields{"disabled": true}) }},
		"other policies":  {"was changed", func(w *mfaWorld) { w.Succeeds(write, "auth/userpass/users/ann", fields{"token_policies": "less"}) }},
		"user replaced": {"was revoked", func(w *mfaWorld) {
			w.Succeeds(engine.Delete, "auth/userpass/users/ann", nil)
			w.Succeeds(write, "auth/userpass/users/ann", annPassword)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := enforced(t)
			input := w.begin(w.code())
			c.change(w)
			w.FailsWith(c.message, write, validate, input)
		})
	}
}

func TestSelfEnrollment(t *testing.T) {
	w := enforced(t)
	selfEnroll := func(input fields, method string) fields {
		return fields{"mfa_request_id": input["mfa_request_id"], "mfa_method_id": method}
	}
	w.Succeeds(write, "identity/mfa/login-enforcement/staff", fields{"mfa_method_ids": []string{w.addMethod("other"), w.method}})
	for _, method := range []string{"app", "other"} { // neither may replace the factor that ann has
		w.FailsWith("without a second factor", write, totp+"/self-enroll", selfEnroll(w.begin(""), method))
	}
	w.Succeeds(write, totp+"/admin-destroy", fields{"method_id": w.method, "entity_id": w.entity})
	late, first := w.begin(""), w.begin("")
	for _, input := range []fields{late, first} {
		w.key = w.Succeeds(write, totp+"/self-enroll", selfEnroll(input, "app"))["url"].(string)
		input["mfa_payload"] = fields{"app": []string{w.code()}}
	}
	w.Succeeds(write, validate, first)
	w.FailsWith("incorrect", write, validate, late)
	w.wait(time.Minute)
	w.Succeeds(write, validate, w.begin(w.code()))

	w.Succeeds(write, totp+"/"+w.method, fields{"enable_self_enrollment": false})
	w.Succeeds(write, totp+"/admin-destroy", fields{"method_id": w.method, "entity_id": w.entity})
	w.FailsWith("enable_self_enrollment", write, totp+"/self-enroll", selfEnroll(w.begin(""), "app"))
}

func TestEnrollmentOutlivesChanges(t *testing.T) {
	w := enforced(t)
	if w.enroll(w.method) != "" {
		t.Error("a second request returns a secret")
	}
	w.Succeeds(write, totp+"/"+w.method, fields{"digits": 6, "period": 60})
	w.Succeeds(write, validate, w.begin(w.code()))
}

func TestClientsWithoutMFAFail(t *testing.T) {
	w := newMFAWorld(t)
	inline := func() error {
		r := w.Request(engine.Read, "identity/lookup/self", new(conclavev1.CallRequest))
		r.Certificate, r.Method, r.Token = nil, "auth/sso", "bob"
		_, err := w.Do(r)
		return err
	}
	if err := inline(); err != nil { // which the node caches
		t.Fatal(err)
	}
	w.enforce("auth_method_types", "userpass,sso")
	_, released := w.withHeader()
	for _, err := range []error{inline(), released} {
		if err == nil || !strings.Contains(err.Error(), "requires MFA") {
			t.Errorf("got %v, want an error that names MFA", err)
		}
	}
}
