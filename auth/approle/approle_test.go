package approle

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/authtest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func attempt(role, secret string) authtest.Login {
	return authtest.Login{Path: "login", Input: &conclavev1.AppRoleLoginRequest{RoleId: role, SecretId: secret}}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	authtest.Run(t, authtest.Method{
		Engine: Engine(),
		Setup: []enginetest.Example{
			{Verb: engine.Write, Path: "role/a", Input: &conclavev1.AppRole{RoleId: "app", TokenPolicies: []string{"app"}}},
			{Verb: engine.Write, Path: "role/a/custom-secret-id", Input: &conclavev1.AppRoleSecretIDRequest{SecretId: enginetest.Canary}},
			{Verb: engine.Write, Path: "role/a/secret-id", Input: &conclavev1.AppRoleSecretIDRequest{Metadata: map[string]string{"a": "1", "b": "2"}}},
		},
		Good:    []authtest.Login{attempt("app", enginetest.Canary)},
		Wrong:   []authtest.Login{attempt("app", enginetest.Canary+"x"), attempt("app", "")},
		Unknown: []authtest.Login{attempt("nobody", enginetest.Canary), attempt("", enginetest.Canary), attempt("", "")},
	})
}

// world is a mount with a role and a clock.
type world struct {
	*testing.T
	*enginetest.Mount
	now time.Time
	id  string
}

func newWorld(t *testing.T, role *conclavev1.AppRole) *world {
	w := &world{T: t, Mount: enginetest.New(Engine()), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.Now = func() time.Time { return w.now }
	w.From.Remote = netip.MustParseAddr("10.1.2.3")
	w.write("role/app", role)
	w.id = enginetest.Call[*conclavev1.AppRoleID](t, w.Mount, engine.Read, "role/app/role-id", &conclavev1.AppRoleRequest{}).RoleId
	return w
}

func (w *world) write(path string, role *conclavev1.AppRole) {
	w.Helper()
	enginetest.Call[*conclavev1.AppRoleEmpty](w, w.Mount, engine.Write, path, role)
}

func (w *world) secret(in *conclavev1.AppRoleSecretIDRequest) *conclavev1.AppRoleSecretIDResponse {
	w.Helper()
	return enginetest.Call[*conclavev1.AppRoleSecretIDResponse](w, w.Mount, engine.Write, "role/app/secret-id", in)
}

func (w *world) login(secret string) (*engine.Login, error) {
	return w.Login("login", &conclavev1.AppRoleLoginRequest{RoleId: w.id, SecretId: secret})
}

func (w *world) want(ok bool, secret, when string) {
	w.Helper()
	if _, err := w.login(secret); (err == nil) != ok || err != nil && !fault.Is(err, fault.Unauthenticated) {
		w.Errorf("login %s: %v", when, err)
	}
}

func TestLoginGivesWhatRoleAndSecretIDSay(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{TokenPolicies: []string{"app"}, TokenTtl: 60, TokenMaxTtl: 600, TokenNumUses: 9, TokenBoundCidrs: []string{"10.0.0.0/8"}})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{Metadata: map[string]string{"host": "a"}, TokenBoundCidrs: []string{"10.1.2.3"}})
	got, err := w.login(s.SecretId)
	if err != nil {
		t.Fatal(err)
	}
	want := &engine.Login{
		AnyType: true, Role: "role/app", Alias: w.id, CaseSensitive: true, Name: "app", Metadata: map[string]string{"host": "a", "role_name": "app"}, Policies: []string{"app"},
		TTL: time.Minute, MaxTTL: 10 * time.Minute, Uses: 9, CIDRs: []string{"10.1.2.3/32"},
	}
	if want.Proof = got.Proof; !strings.HasSuffix(got.Proof, "/"+s.SecretIdAccessor) {
		t.Errorf("the proof %q does not name the SecretID's accessor", got.Proof)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestSecretIDEnds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{SecretIdTtl: 60, SecretIdNumUses: 3})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{})
	if s.SecretIdTtl != 60 || s.SecretIdNumUses != 3 {
		t.Errorf("the secret id has %d seconds and %d uses", s.SecretIdTtl, s.SecretIdNumUses)
	}
	for range 3 {
		w.want(true, s.SecretId, "with uses left")
	}
	w.want(false, s.SecretId, "after the last use")

	s = w.secret(&conclavev1.AppRoleSecretIDRequest{Ttl: 30})
	w.now = w.now.Add(29 * time.Second)
	w.want(true, s.SecretId, "before the end")
	w.now = w.now.Add(time.Second)
	w.want(false, s.SecretId, "at the end, with the record still there")
	name := &conclavev1.AppRoleSecretIDName{SecretIdAccessor: s.SecretIdAccessor}
	if _, err := w.Call(engine.Write, "role/app/secret-id-accessor/lookup", name); !fault.Is(err, fault.NotFound) {
		t.Errorf("an expired secret id is described: %v", err)
	}
	if n := len(w.State.Records()); n != 4 {
		t.Fatalf("%d records are there, not role, id and the expired one with its accessor", n)
	}
	w.tidy()
	if n := len(w.State.Records()); n != 2 {
		t.Errorf("%d records are left instead of the role and its id", n)
	}
}

func (w *world) tidy() {
	tx := w.State.Begin()
	for path := range w.Engine.Tidy(tx, w.now) {
		tx.Delete(path)
	}
	w.State.Commit(tx)
}

func TestSecretIDBelongsToItsRole(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{})
	w.write("role/other", &conclavev1.AppRole{})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{})
	for path, name := range map[string]*conclavev1.AppRoleSecretIDName{
		"role/other/secret-id/destroy":          {SecretId: s.SecretId},
		"role/other/secret-id/lookup":           {SecretId: s.SecretId},
		"role/other/secret-id-accessor/destroy": {SecretIdAccessor: s.SecretIdAccessor},
		"role/other/secret-id-accessor/lookup":  {SecretIdAccessor: s.SecretIdAccessor},
	} {
		if _, err := w.Call(engine.Write, path, name); !fault.Is(err, fault.NotFound) {
			t.Errorf("%s reaches the secret id of another role: %v", path, err)
		}
	}
	w.want(true, s.SecretId, "after others tried to end it")

	// A role that is made anew has the same name and id, and none of the old secret ids.
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Delete, "role/app", &conclavev1.AppRoleRequest{})
	w.want(false, s.SecretId, "without the role")
	w.write("role/app", &conclavev1.AppRole{RoleId: w.id})
	w.want(false, s.SecretId, "with a secret id of the role before")
	w.tidy()
	if n := len(w.State.Records()); n != 4 {
		t.Errorf("%d records are left instead of two roles and their ids", n)
	}
}

func TestDestroyAndLookup(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{})
	a, b := w.secret(&conclavev1.AppRoleSecretIDRequest{Ttl: 60}), w.secret(&conclavev1.AppRoleSecretIDRequest{NumUses: 2})
	keys := enginetest.Call[*conclavev1.NameList](t, w.Mount, engine.List, "role/app/secret-id", &conclavev1.NamesRequest{}).Keys
	if len(keys) != 2 {
		t.Errorf("the accessors are %q", keys)
	}
	x := enginetest.Call[*conclavev1.AppRoleSecretID](t, w.Mount, engine.Write, "role/app/secret-id/lookup", &conclavev1.AppRoleSecretIDName{SecretId: a.SecretId})
	if x.SecretIdAccessor != a.SecretIdAccessor || x.SecretIdTtl != 60 || x.ExpirationTime.AsTime() != w.now.Add(time.Minute) {
		t.Errorf("got %v", x)
	}
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Write, "role/app/secret-id/destroy", &conclavev1.AppRoleSecretIDName{SecretId: a.SecretId})
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Write, "role/app/secret-id-accessor/destroy",
		&conclavev1.AppRoleSecretIDName{SecretIdAccessor: b.SecretIdAccessor})
	w.want(false, a.SecretId, "with a destroyed secret id")
	w.want(false, b.SecretId, "with one destroyed by its accessor")
	if n := len(w.State.Records()); n != 2 {
		t.Errorf("%d records are left", n)
	}
}

func TestNetworks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, from string
		role       *conclavev1.AppRole
		secret     *conclavev1.AppRoleSecretIDRequest
		ok         bool
	}{
		{"free", "10.1.2.3", &conclavev1.AppRole{}, &conclavev1.AppRoleSecretIDRequest{}, true},
		{"role", "10.1.2.3", &conclavev1.AppRole{SecretIdBoundCidrs: []string{"10.0.0.0/8"}}, &conclavev1.AppRoleSecretIDRequest{}, true},
		{"not the role's", "11.1.2.3", &conclavev1.AppRole{SecretIdBoundCidrs: []string{"10.0.0.0/8"}}, &conclavev1.AppRoleSecretIDRequest{}, false},
		{"token", "11.1.2.3", &conclavev1.AppRole{TokenBoundCidrs: []string{"10.0.0.0/8"}}, &conclavev1.AppRoleSecretIDRequest{}, false},
		{"secret id", "10.1.2.3", &conclavev1.AppRole{}, &conclavev1.AppRoleSecretIDRequest{CidrList: []string{"10.1.2.3"}}, true},
		{"not the secret id's", "10.1.2.4", &conclavev1.AppRole{}, &conclavev1.AppRoleSecretIDRequest{CidrList: []string{"10.1.2.3"}}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t, tt.role)
			s := w.secret(tt.secret)
			w.From.Remote = netip.MustParseAddr(tt.from)
			w.want(tt.ok, s.SecretId, "from "+tt.from)
		})
	}
}

// A secret id from before gives no token for networks that the role has lost.
func TestRoleWithFewerNetworks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{TokenBoundCidrs: []string{"10.0.0.0/8"}})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{TokenBoundCidrs: []string{"10.0.0.0/8"}})
	w.From.Remote = netip.MustParseAddr("10.1.2.3")
	w.want(true, s.SecretId, "as it was made")
	w.write("role/app", &conclavev1.AppRole{TokenBoundCidrs: []string{"10.1.0.0/16"}})
	w.want(false, s.SecretId, "for more than the role has now")
	w.want(true, w.secret(&conclavev1.AppRoleSecretIDRequest{}).SecretId, "for what the role has now")
}

func TestWhatIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{
		RoleId: "app", SecretIdNumUses: 5, SecretIdTtl: 60, SecretIdBoundCidrs: []string{"10.0.0.0/8"}, TokenBoundCidrs: []string{"10.0.0.0/8"},
	})
	for name, in := range map[string]*conclavev1.AppRoleSecretIDRequest{
		"more uses":          {NumUses: 6},
		"more time":          {Ttl: 61},
		"more networks":      {CidrList: []string{"0.0.0.0/0"}},
		"more for the token": {TokenBoundCidrs: []string{"10.0.0.0/7"}},
		"no network":         {CidrList: []string{"here"}},
		"own metadata":       {Metadata: map[string]string{"role_name": "admin"}},
		"own secret id":      {SecretId: "x"},
	} {
		if _, err := w.Call(engine.Write, "role/app/secret-id", in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, in := range map[string]*conclavev1.AppRole{
		"everybody":       {Given: []string{"bind_secret_id"}},
		"no network":      {SecretIdBoundCidrs: []string{"10"}},
		"a line too long": {RoleId: "a\nb"},
	} {
		if _, err := w.Call(engine.Write, "role/new", in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := w.Call(engine.Write, "role/new", &conclavev1.AppRole{RoleId: "app"}); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("two roles have one id: %v", err)
	}
	if _, err := w.Call(engine.Write, "role/-app", &conclavev1.AppRole{}); !fault.Is(err, fault.Invalid) {
		t.Errorf("a role has no name: %v", err)
	}
}

func TestRoleWithoutSecretID(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{TokenBoundCidrs: []string{"10.0.0.0/8"}, Given: []string{"bind_secret_id"}})
	w.want(true, "", "from the network")
	w.write("role/app", &conclavev1.AppRole{BindSecretId: true})
	w.want(false, "", "once a secret id is needed")
}

func TestRoleIDChanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{})
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Write, "role/app/role-id", &conclavev1.AppRoleID{RoleId: "billing"})
	w.want(false, s.SecretId, "with the id before")
	w.id = "billing"
	w.want(true, s.SecretId, "with the new id")
}

func TestOnlyChosenSecretIDsAreCounted(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{})
	s := w.secret(&conclavev1.AppRoleSecretIDRequest{})
	for secret, want := range map[string]string{s.SecretId: "", "": "", "letmein": "app"} {
		if got := account(nil, &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: secret}); got != want {
			t.Errorf("counted as %q instead of %q", got, want)
		}
	}
}

func TestPropertiesHavePathsOfTheirOwn(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{TokenPolicies: []string{"app"}, TokenTtl: 60, SecretIdTtl: 600})
	w.write("role/app/token-ttl", &conclavev1.AppRole{TokenTtl: 90, Given: []string{"token_ttl", "secret_id_ttl"}})
	w.write("role/app/policies", &conclavev1.AppRole{Given: []string{"token_policies"}})
	got := enginetest.Call[*conclavev1.AppRole](t, w.Mount, engine.Read, "role/app", &conclavev1.AppRoleRequest{})
	if got.TokenTtl != 90 || got.SecretIdTtl != 600 || len(got.TokenPolicies) != 0 {
		t.Errorf("the role is %v", got)
	}
	if got := enginetest.Call[*conclavev1.AppRole](t, w.Mount, engine.Read, "role/app/token-ttl", &conclavev1.AppRoleRequest{}); got.TokenTtl != 90 || got.RoleId != "" {
		t.Errorf("one property comes with others: %v", got)
	}
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Delete, "role/app/secret-id-ttl", &conclavev1.AppRoleRequest{})
	enginetest.Call[*conclavev1.AppRoleEmpty](t, w.Mount, engine.Delete, "role/app/bind-secret-id", &conclavev1.AppRoleRequest{})
	got = enginetest.Call[*conclavev1.AppRole](t, w.Mount, engine.Read, "role/app", &conclavev1.AppRoleRequest{})
	if got.SecretIdTtl != 0 || !got.BindSecretId {
		t.Errorf("the usual values are not back: %v", got)
	}
}

// Without its field, a write to one property would empty it: the role would lose its limits, and
// anybody could log in without a secret id.
func TestPropertiesAreNotEmptiedByMistake(t *testing.T) {
	t.Parallel()
	w := newWorld(t, &conclavev1.AppRole{
		SecretIdBoundCidrs: []string{"10.0.0.0/8"}, SecretIdNumUses: 1, SecretIdTtl: 60, TokenBoundCidrs: []string{"10.0.0.0/8"},
		TokenPolicies: []string{"app"}, TokenTtl: 60, TokenMaxTtl: 90, TokenPeriod: 30,
	})
	read := func() *conclavev1.AppRole {
		return enginetest.Call[*conclavev1.AppRole](t, w.Mount, engine.Read, "role/app", &conclavev1.AppRoleRequest{})
	}
	before := read()
	for path, name := range properties {
		for _, in := range []*conclavev1.AppRole{
			{},
			{TokenNumUses: 5},
			{TokenNumUses: 5, Given: []string{string(name)}},
		} {
			if _, err := w.Call(engine.Write, "role/app/"+path, in); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), string(name)) {
				t.Errorf("%s with %v: %v", path, in, err)
			}
		}
	}
	if _, err := w.Call(engine.Write, "role/app/role-id", &conclavev1.AppRoleID{}); !fault.Is(err, fault.Invalid) {
		t.Errorf("no id: %v", err)
	}
	if diff := cmp.Diff(before, read(), protocmp.Transform()); diff != "" {
		t.Errorf("the role has changed: %s", diff)
	}
}
