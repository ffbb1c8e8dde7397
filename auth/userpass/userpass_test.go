package userpass

import (
	"context"
	"encoding/base32"
	"errors"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth/authtest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const password = "correct horse " + enginetest.Canary

func attempt(name, password string) authtest.Login {
	return authtest.Login{Path: "login/" + name, Input: &conclavev1.UserpassLoginRequest{Password: password}}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	authtest.Run(t, authtest.Method{
		Engine: WeakEngine(),
		Setup: []enginetest.Example{
			{Verb: engine.Write, Path: "users/alice", Input: &conclavev1.UserpassUser{Password: password, TokenPolicies: []string{"dev"}}},
			{Verb: engine.Write, Path: "users/a", Input: &conclavev1.UserpassUser{Password: enginetest.Canary}},
		},
		Good:    []authtest.Login{attempt("alice", password), attempt("Alice", password), attempt("ＡＬＩＣＥ", password)},
		Wrong:   []authtest.Login{attempt("alice", enginetest.Canary), attempt("Alice", ""), attempt("alice", strings.ToUpper(password))},
		Unknown: []authtest.Login{attempt("bob", password), attempt("alice.", password), attempt("al ice", password), attempt("bob", "")},
	})
}

// world is a mount with the user alice and a clock.
type world struct {
	*testing.T
	*enginetest.Mount
	now time.Time
}

func newWorld(t *testing.T, user *conclavev1.UserpassUser) *world {
	w := &world{T: t, Mount: enginetest.New(WeakEngine()), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.Now = func() time.Time { return w.now }
	w.From.Remote = netip.MustParseAddr("10.1.2.3")
	user.Password = password
	w.write("users/alice", user)
	return w
}

func (w *world) write(path string, in proto.Message) {
	w.Helper()
	enginetest.Call[*conclavev1.UserpassEmpty](w, w.Mount, engine.Write, path, in)
}

func (w *world) want(ok bool, passcode, when string) {
	w.Helper()
	_, err := w.Login("login/alice", &conclavev1.UserpassLoginRequest{Password: password, Passcode: passcode})
	if (err == nil) != ok || err != nil && !fault.Is(err, fault.Unauthenticated) {
		w.Errorf("login %s: %v", when, err)
	}
}

func TestLoginGivesWhatTheUserHas(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{TokenPolicies: []string{"dev"}, TokenTtl: 60, TokenPeriod: 120, TokenBoundCidrs: []string{"10.0.0.0/8"}})
	got, err := w.Login("login/Alice", &conclavev1.UserpassLoginRequest{Password: password})
	if err != nil {
		t.Fatal(err)
	}
	want := &engine.Login{
		AnyType: true, Role: "users/alice", Alias: "alice", Name: "alice", Metadata: map[string]string{"username": "alice"}, Policies: []string{"dev"},
		TTL: time.Minute, Period: 2 * time.Minute, CIDRs: []string{"10.0.0.0/8"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	w.From.Remote = netip.MustParseAddr("11.1.2.3")
	w.want(false, "", "from another network")
}

func TestUserIsChangedFieldByField(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{TokenPolicies: []string{"dev"}, TokenTtl: 60})
	w.write("users/alice", &conclavev1.UserpassUser{TokenTtl: 90, Given: []string{"token_ttl"}})
	w.want(true, "", "with the password as it was")
	w.write("users/alice/policies", &conclavev1.UserpassUser{TokenPolicies: []string{"ops"}})
	got := enginetest.Call[*conclavev1.UserpassUser](t, w.Mount, engine.Read, "users/alice", &conclavev1.UserpassRequest{})
	if diff := cmp.Diff([]any{uint64(90), []string{"ops"}, ""}, []any{got.TokenTtl, got.TokenPolicies, got.Password}); diff != "" {
		t.Error(diff)
	}
	for path, in := range map[string]proto.Message{
		"users/Alice":          &conclavev1.UserpassUser{Password: password},
		"users/bob":            &conclavev1.UserpassUser{},
		"users/alice/policies": &conclavev1.UserpassUser{TokenPolicies: []string{"root"}},
		"users/alice/password": &conclavev1.UserpassPasswordRequest{Password: "short"},
	} {
		if _, err := w.Call(engine.Write, path, in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// An import gives users passwords that nobody knows, and lists them until they have another one.
func TestPasswordIsUnsetUntilAnotherIsWritten(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	unset := func(want bool, when string) {
		t.Helper()
		if got := enginetest.Call[*conclavev1.UserpassUser](t, w.Mount, engine.Read, "users/alice", &conclavev1.UserpassRequest{}); got.PasswordUnset != want {
			t.Errorf("after %s password_unset is %v", when, got.PasswordUnset)
		}
	}
	imported := &conclavev1.UserpassUser{Password: password, PasswordUnset: true}
	w.write("users/alice", imported)
	w.write("users/alice", &conclavev1.UserpassUser{TokenTtl: 90})
	unset(true, "an import and another change")
	w.write("users/alice/password", &conclavev1.UserpassPasswordRequest{Password: password})
	unset(false, "a new password")
	w.write("users/alice", imported)
	w.write("users/alice", &conclavev1.UserpassUser{Password: password})
	unset(false, "a new password with the user")
}

// Without its field, a write to the policies of a user would take all of them away.
func TestPoliciesAreNotEmptiedByMistake(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{TokenPolicies: []string{"dev"}})
	for _, in := range []*conclavev1.UserpassUser{{}, {TokenTtl: 5}, {TokenPolicies: []string{"ops"}, TokenTtl: 5}} {
		if _, err := w.Call(engine.Write, "users/alice/policies", in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%v: %v", in, err)
		}
	}
	got := enginetest.Call[*conclavev1.UserpassUser](t, w.Mount, engine.Read, "users/alice", &conclavev1.UserpassRequest{})
	if diff := cmp.Diff([]string{"dev"}, got.TokenPolicies); diff != "" {
		t.Error(diff)
	}
	w.write("users/alice/policies", &conclavev1.UserpassUser{Given: []string{"token_policies"}})
}

func TestRules(t *testing.T) {
	t.Parallel()
	strict := &conclavev1.UserpassConfig{PasswordMinLength: 12, PasswordMinClasses: 3, PasswordForbiddenWords: []string{"Acme"}}
	for _, tt := range []struct {
		config   *conclavev1.UserpassConfig
		password string
		want     string
	}{
		{nil, "violet sofa", ""},
		{nil, "1234567", "8 characters"},
		{nil, "Password123", "too common"},
		{nil, "xxAliceXX", "contain the username"},
		{nil, "ab\x00cdefgh", "letters, digits"},
		{nil, strings.Repeat("x", 1025), "at most"},
		{nil, "ééééééé", "8 characters"},
		{strict, "Violet sofa 7", ""},
		{strict, "violet sofa seven", "3 character classes"},
		{strict, "Violet s 7", "12 characters"},
		{strict, "ACME sofa 77 x", "forbidden"},
		{&conclavev1.UserpassConfig{PasswordMinLength: 1}, "x", ""},
		{&conclavev1.UserpassConfig{PasswordMinLength: 1}, "", "letters"},
	} {
		config := tt.config
		if config == nil {
			config = new(conclavev1.UserpassConfig)
		}
		if err := check(config, nil, "alice", tt.password); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%.20q: %v, want %q", tt.password, err, tt.want)
		}
	}
}

func TestOnePasswordFromEveryKeyboard(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	w.write("users/alice/password", &conclavev1.UserpassPasswordRequest{Password: "caf\u00e9 au lait"})
	if _, err := w.Login("login/alice", &conclavev1.UserpassLoginRequest{Password: "cafe\u0301 au\u00a0lait"}); err != nil {
		t.Error(err)
	}
}

// What no user can have costs no work, or strangers could keep all cores of the leader busy with a
// few requests a second.
func TestLongPasswordsAreNotLookedAt(t *testing.T) {
	t.Parallel()
	if long := strings.Repeat("ａ", maxPassword); normal(long) != long {
		t.Error("a password that is too long was put in its one form")
	}
}

func TestUserChangesPassword(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	change := func(old, now string) error {
		_, err := w.Call(engine.Write, "password/alice", &conclavev1.UserpassChangeRequest{Password: old, NewPassword: now})
		return err
	}
	if err := change("wrong", "violet sofa"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("changed without the old password: %v", err)
	}
	if right, wrong := change(password, "short"), change("wrong", "short"); !fault.Is(right, fault.Invalid) || right.Error() != wrong.Error() {
		t.Errorf("a bad new password tells whether the old one is right: %v, %v", right, wrong)
	}
	if err := change(password, "violet sofa"); err != nil {
		t.Fatal(err)
	}
	w.want(false, "", "with the old password")
}

// enrol gives alice a second factor and returns its secret and recovery codes.
func (w *world) enrol(passcode string) ([]byte, []string) {
	w.Helper()
	r := enginetest.Call[*conclavev1.UserpassTOTPResponse](w, w.Mount, engine.Write, "totp/alice",
		&conclavev1.UserpassTOTPRequest{Password: password, Passcode: passcode})
	secret, err := base32.StdEncoding.DecodeString(r.Secret)
	if err != nil {
		w.Fatal(err)
	}
	u, err := url.Parse(r.Url)
	if err != nil || u.Scheme != "otpauth" || u.Host != "totp" || u.Path != "/Conclave:alice" || u.Query().Get("secret") != r.Secret {
		w.Errorf("the address for the app is not as apps know it: %v", err)
	}
	out := enginetest.Call[*conclavev1.UserpassTOTPResponse](w, w.Mount, engine.Write, "totp/alice",
		&conclavev1.UserpassTOTPRequest{Password: password, NewPasscode: w.code(secret)})
	if !out.Enabled {
		w.Error("the second factor is not on")
	}
	w.now = w.now.Add(stepLength * time.Second)
	return secret, r.RecoveryCodes
}

func code(secret []byte, step int64) string { return keyOf(secret).Code(step) }

func (w *world) code(secret []byte) string { return code(secret, w.now.Unix()/stepLength) }

func TestPasscodeCountsOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{TotpRequired: true})
	if _, err := w.Login("login/alice", &conclavev1.UserpassLoginRequest{Password: password}); !fault.Is(err, fault.Precondition) {
		t.Errorf("login without the second factor that is needed: %v", err)
	}
	secret, _ := w.enrol("")
	c := w.code(secret)
	w.want(false, "", "without a passcode")
	w.want(false, "000000", "with a wrong passcode")
	w.want(true, c[:3]+" "+c[3:], "with a passcode as people read it")
	for _, again := range []string{c, c + " ", " " + c, c[:3] + "-" + c[3:], c[:3] + "\u00a0" + c[3:], c[:2] + " " + c[2:]} {
		w.want(false, again, "with the same passcode again")
	}
	w.now = w.now.Add(2 * stepLength * time.Second)
	late := code(secret, w.now.Unix()/stepLength-1)
	w.want(true, w.code(secret), "with the next passcode")
	w.want(false, late, "with the one before it")
	w.now = w.now.Add(4 * stepLength * time.Second)
	w.want(false, code(secret, w.now.Unix()/stepLength-2), "with one too old")
	w.want(false, code(secret, w.now.Unix()/stepLength+2), "with one too early")
	w.want(true, code(secret, w.now.Unix()/stepLength+1), "by a clock that is a little fast")
}

func TestOneOfManyLoginsUsesThePasscode(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	secret, _ := w.enrol("")
	var wg sync.WaitGroup
	passed := make(chan bool, 16)
	for range 16 {
		wg.Go(func() {
			if _, err := w.Login("login/alice", &conclavev1.UserpassLoginRequest{Password: password, Passcode: w.code(secret)}); err == nil {
				passed <- true
			}
		})
	}
	wg.Wait()
	if len(passed) != 1 {
		t.Errorf("one passcode has passed %d times", len(passed))
	}
}

func TestLostSecondFactor(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	_, codes := w.enrol("")
	w.want(true, strings.ToUpper(codes[0]), "with a recovery code")
	w.want(false, codes[0], "with the same recovery code")
	secret, others := w.enrol(codes[1])
	w.want(false, codes[2], "with a recovery code of the factor before")
	w.want(true, w.code(secret), "with the new app")
	w.want(true, strings.ReplaceAll(others[0], "-", ""), "with a new recovery code")

	enginetest.Call[*conclavev1.UserpassEmpty](t, w.Mount, engine.Delete, "users/alice/totp", &conclavev1.UserpassRequest{})
	w.want(true, "", "after an operator has taken the factor away")
}

func TestHalfAnEnrolmentChangesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	begin := &conclavev1.UserpassTOTPRequest{Password: password}
	r := enginetest.Call[*conclavev1.UserpassTOTPResponse](t, w.Mount, engine.Write, "totp/alice", begin)
	w.want(true, "", "before the app has shown a passcode")
	for _, in := range []*conclavev1.UserpassTOTPRequest{
		{Password: password, NewPasscode: "000000"}, {Password: password, NewPasscode: r.RecoveryCodes[0]}, {Password: "wrong", NewPasscode: "000000"},
	} {
		if _, err := w.Call(engine.Write, "totp/alice", in); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("confirmed by something else than the app: %v", err)
		}
	}
	w.want(true, "", "after failed confirmations")
}

// A new second factor that nobody had confirmed waited for ever. Who had once seen it on a screen
// could confirm it years later, without a passcode of the one in use, which it then replaced.
func TestNewSecondFactorIsConfirmedSoon(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.UserpassUser{})
	used, _ := w.enrol("")
	r := enginetest.Call[*conclavev1.UserpassTOTPResponse](t, w.Mount, engine.Write, "totp/alice", &conclavev1.UserpassTOTPRequest{Password: password, Passcode: w.code(used)})
	dropped, err := base32.StdEncoding.DecodeString(r.Secret)
	if err != nil {
		t.Fatal(err)
	}
	confirm := func() error {
		_, err := w.Call(engine.Write, "totp/alice", &conclavev1.UserpassTOTPRequest{Password: password, NewPasscode: w.code(dropped)})
		return err
	}
	w.now = w.now.Add(confirmable + time.Second)
	if err := confirm(); !fault.Is(err, fault.Precondition) {
		t.Errorf("it is confirmed late: %v", err)
	}
	w.want(true, w.code(used), "with the factor in use")
	w.now = w.now.Add(-time.Minute)
	if err := confirm(); err != nil {
		t.Errorf("it is not confirmed in time: %v", err)
	}
}

// The codes of RFC 6238, appendix B, in their last six digits.
func TestCode(t *testing.T) {
	t.Parallel()
	for at, want := range map[int64]string{
		59: "287082", 1111111109: "081804", 1111111111: "050471", 1234567890: "005924", 2000000000: "279037", 20000000000: "353130",
	} {
		if got := code([]byte("12345678901234567890"), at/stepLength); got != want {
			t.Errorf("at %d: %s instead of %s", at, got, want)
		}
	}
}

func TestFloodWaitsInLine(t *testing.T) {
	t.Parallel()
	h := newHasher(8, 1)
	for range cap(h.turns) {
		h.turns <- struct{}{}
	}
	p := &peerv1.PasswordHash{MemoryKib: 8, Rounds: 1, Salt: make([]byte, saltSize)}
	ctx, cancel := context.WithCancel(t.Context())
	errs := make(chan error, 2*inLine)
	for range 2 * inLine {
		go func() {
			_, err := h.compute(ctx, "x", p)
			errs <- err
		}()
	}
	for range inLine { // those that found no place
		if err := <-errs; !errors.Is(err, errBusy) {
			t.Errorf("a login too many: %v", err)
		}
	}
	cancel()
	for range inLine {
		if err := <-errs; !fault.Is(err, fault.Exhausted) {
			t.Errorf("a login that gave up: %v", err)
		}
	}
	<-h.turns
	if _, err := h.compute(t.Context(), "x", p); err != nil {
		t.Errorf("after the flood: %v", err)
	}
}

// Over Vault's API, the deletion of the second factor of "Alice" succeeded and left that of
// "alice": one route lacked what makes names count in lower case.
func TestNamesCountInLowerCase(t *testing.T) {
	t.Parallel()
	for _, r := range Engine().Routes {
		if strings.HasPrefix(r.Pattern, "users/") && !r.Vault.Fold {
			t.Errorf("%s %s takes names in capitals as others", r.Verb, r.Pattern)
		}
	}
}
