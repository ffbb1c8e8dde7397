package core_test

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/auth/kubernetes"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// proof is a login that succeeds, by the method that is mounted under its own name.
type proof struct {
	engine      engine.Engine
	path        string
	input       proto.Message
	certificate *x509.Certificate
	// role is the record that permits it, and terms what was written there.
	role, terms string
}

// gates is a stage with a role or user at every auth method that there is. Failures are counted
// there and lock nobody out.
func gates(t *testing.T) (*scenario.Stage, []proof) { return gatesWith(t, userpass.WeakEngine()) }

func gatesWith(t *testing.T, passwords engine.Engine) (*scenario.Stage, []proof) {
	s, ca, idp := scenario.New(t, jwt.OIDC(), kubernetes.Engine(), passwords).Unseal(), testca.New(t, "ca"), testidp.New(t)
	token := idp.Sign(map[string]any{"sub": "app", "aud": "conclave"})
	reviews := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked, _ := io.ReadAll(r.Body)
		good := map[string]any{"authenticated": strings.Contains(string(asked), `"`+token+`"`), "user": map[string]any{"username": "system:serviceaccount:billing:api", "uid": "1"}}
		w.WriteHeader(http.StatusCreated)
		_ = json.NewEncoder(w).Encode(map[string]any{"kind": "TokenReview", "status": good})
	}))
	t.Cleanup(reviews.Close)
	provider := `{"oidc_discovery_url": "` + idp.URL + `", "allow_loopback": true}`
	terms := map[string]string{}
	role := `{"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"}`
	for _, w := range [][2]string{
		{"approle/role/app", `{"role_id": "app"}`},
		{"approle/role/app/custom-secret-id", `{"secret_id": "chosen"}`},
		{"cert/certs/app", fmt.Sprintf(`{"certificate": %q}`, ca.PEM())},
		{"jwt/config", provider},
		{"jwt/role/app", role},
		{"kubernetes/config", `{"kubernetes_host": "` + reviews.URL + `", "token_reviewer_jwt": "x", "allow_loopback": true}`},
		{"kubernetes/role/app", `{"bound_service_account_names": "api", "bound_service_account_namespaces": "*"}`},
		{"oidc/config", provider},
		{"oidc/role/app", role},
		{"userpass/users/app", `{"password": "violet sofa in the rain"}`},
	} {
		method, _, _ := strings.Cut(w[0], "/")
		if _, err := s.As("", engine.Read, "sys/auth/"+method, ""); err != nil {
			s.Op(engine.Write, "sys/auth/"+method, `{"type": "`+method+`", "config": {"user_lockout_config": {"lockout_threshold": 1000000}}}`)
		}
		s.Op(engine.Write, "auth/"+w[0], w[1])
		terms[w[0]] = w[1]
	}
	proofs := []proof{
		{approle.Engine(), "login", &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: "chosen"}, nil, "role/app", ""},
		{cert.Engine(), "login", new(conclavev1.CertLoginRequest), ca.SPIFFE("spiffe://a/app").Certificate, "certs/app", ""},
		{jwt.Engine(), "login", &conclavev1.JWTLoginRequest{Role: "app", Jwt: token}, nil, "role/app", ""},
		{jwt.OIDC(), "login", &conclavev1.JWTLoginRequest{Role: "app", Jwt: token}, nil, "role/app", ""},
		{kubernetes.Engine(), "login", &conclavev1.KubernetesLoginRequest{Role: "app", Jwt: token}, nil, "role/app", ""},
		{passwords, "login/app", &conclavev1.UserpassLoginRequest{Password: "violet sofa in the rain"}, nil, "users/app", ""},
	}
	for i := range proofs {
		p := &proofs[i]
		p.terms = terms[p.engine.Type+"/"+p.role]
	}
	return s, proofs
}

func (p *proof) request() *core.Request {
	op := core.Op{Verb: engine.Write, Path: "auth/" + p.engine.Type + "/" + p.path, Input: proto.Clone(p.input)}
	return &core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Certificate: p.certificate, Ops: []core.Op{op}}
}

// spoiled are the login with each of its parts invented, its name as well.
func (p *proof) spoiled(t testing.TB) (all []*core.Request) {
	p.input.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		r := p.request()
		r.Ops[0].Input.ProtoReflect().Set(f, protoreflect.ValueOfString("guess"))
		all = append(all, r)
		return true
	})
	if strings.Contains(p.path, "/") {
		r := p.request()
		r.Ops[0].Path += "x"
		all = append(all, r)
	}
	if p.certificate != nil {
		for _, other := range []*x509.Certificate{nil, testca.New(t, "ca").SPIFFE("spiffe://a/app").Certificate} {
			r := p.request()
			r.Certificate = other
			all = append(all, r)
		}
	}
	return all
}

// Who fails to log in leaves neither a token nor anything else in the state but the count of
// failures, whatever they call and at whatever method.
func TestFailedLoginsLeaveNothing(t *testing.T) {
	t.Parallel()
	s, proofs := gates(t)
	tried := map[string]bool{}
	records := func() map[string]uint64 {
		all := s.Revisions("")
		maps.DeleteFunc(all, func(path string, _ uint64) bool { return strings.HasPrefix(path, "core/lockout/") })
		return all
	}
	before := records()
	try := func(r *core.Request) {
		t.Helper()
		if _, err := s.Do(r); err == nil {
			t.Errorf("%s logs in with %v", r.Ops[0].Path, r.Ops[0].Input)
		}
		if after := records(); !maps.Equal(before, after) {
			t.Errorf("%s with %v has changed the state", r.Ops[0].Path, r.Ops[0].Input)
			before = after
		}
	}
	for _, p := range proofs {
		tried[p.engine.Type] = true
		for _, r := range p.spoiled(t) {
			try(r)
			r.ID, r.WrapTTL, r.IdempotencyKey = state.NewID(), time.Hour, state.NewID()
			try(r)
			inline := p.request()
			inline.Method, inline.Token, inline.Role = "auth/"+p.engine.Type, "guess", "app"
			inline.Certificate = nil
			inline.Ops[0] = core.Op{Verb: engine.Read, Path: "auth/token/lookup-self", Input: new(conclavev1.LookupTokenRequest)}
			try(inline)
		}
		for _, route := range p.engine.Routes { // what else is open to everybody
			if _, login := route.Match(p.path); !route.Anonymous || login {
				continue
			}
			all := inputs(&route, "guess")
			for _, path := range paths(route.Pattern, "nobody") {
				r := p.request()
				r.Certificate, r.Ops[0] = nil, core.Op{Verb: route.Verb, Path: "auth/" + p.engine.Type + "/" + path, Input: all[len(all)-1]}
				try(r)
			}
		}
	}
	room := func(tokens uint64) {
		s.Must(engine.Write, "sys/quotas/config", &conclavev1.QuotaConfig{MaxTokens: tokens})
	}
	room(1) // the root token's
	before = records()
	for _, p := range proofs {
		try(p.request())
	}
	room(100)
	before = records()
	for _, p := range proofs { // the same login leaves a token and an entity when nothing is wrong
		if _, err := s.Do(p.request()); err != nil {
			t.Errorf("%s: %v", p.engine.Type, err)
		} else if after := records(); len(after) < len(before)+2 {
			t.Errorf("%s: a login leaves %d records", p.engine.Type, len(after)-len(before))
		} else {
			before = after
		}
	}
	folders, err := filepath.Glob("../auth/*/")
	if err != nil {
		t.Fatal(err)
	}
	for _, folder := range folders {
		if name := filepath.Base(folder); name != "authtest" && !tried[name] {
			t.Errorf("nobody has tried to log in by %s", name)
		}
	}
}

// Nobody but root gives the policy root, by any field of any call that gives policies. The same
// calls give another one. Names were judged at the login alone, so a role could be stored by which
// nobody could log in.
func TestNoCallGivesRoot(t *testing.T) {
	t.Parallel()
	s, proofs := gates(t)
	s.Policy("everything", `path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }`)
	s.Must(engine.Write, "auth/token/roles/app", &conclavev1.TokenRole{Orphan: true})
	admin := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"everything"}}).Token)
	mounts := maps.Collect(s.Core.BuiltIn())
	for i := range proofs {
		mounts["auth/"+proofs[i].engine.Type] = &proofs[i].engine
	}
	given := 0
	for mount, e := range mounts {
		for _, route := range e.Routes {
			fields := route.Input().ProtoReflect().Descriptor().Fields()
			for i := range fields.Len() {
				f := fields.Get(i)
				if name := string(f.Name()); !route.Verb.Changes() || !f.IsList() || !strings.HasSuffix(name, "policies") || strings.HasPrefix(name, "disallowed") {
					continue
				}
				path := mount + "/" + strings.NewReplacer("+", "app", "*", "app").Replace(route.Pattern)
				if strings.HasPrefix(route.Pattern, "role/+/") && !strings.HasSuffix(route.Pattern, "/policies") {
					continue // it changes another property of the role, and passes over this one
				}
				try := func(policy string) error {
					in := route.Input()
					in.ProtoReflect().Mutable(f).List().Append(protoreflect.ValueOfString(policy))
					_, err := admin.Do(admin.Request(route.Verb, path, in))
					return err
				}
				for _, root := range []string{"root", "RooT", " root"} {
					if err := try(root); !fault.Is(err, fault.Invalid) && !fault.Is(err, fault.Denied) && !fault.Is(err, fault.NotFound) {
						t.Errorf("%s %s takes %q as %s: %v", route.Verb, path, root, f.Name(), err)
					}
				}
				if err := try("dev"); err != nil {
					t.Logf("%s %s gives nothing without more: %v", route.Verb, path, err)
				} else {
					given++
				}
			}
		}
	}
	if given < 12 {
		t.Errorf("only %d calls give policies", given)
	}
}

// A token ends with the role or user that it came by, and does not live again with a new one of the
// same name, nor with a new method at the same path.
func TestTokensOfEveryMethodEndWithTheirRole(t *testing.T) {
	t.Parallel()
	s, proofs := gates(t)
	for _, p := range proofs {
		mount := "auth/" + p.engine.Type
		out, err := s.Do(p.request())
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		look := func() error {
			r := p.request()
			r.Token, r.Ops = out.(*conclavev1.LoginResponse).Token, []core.Op{{Verb: engine.Read, Path: "auth/token/lookup-self", Input: new(conclavev1.LookupTokenRequest)}}
			_, err := s.Do(r)
			return err
		}
		if err := look(); err != nil {
			t.Errorf("a new token of %s: %v", mount, err)
		}
		for _, act := range []struct {
			verb        engine.Verb
			path, input string
		}{
			{engine.Delete, mount + "/" + p.role, ""},
			{engine.Write, mount + "/" + p.role, p.terms},
			{engine.Delete, "sys/" + mount, ""},
			{engine.Write, "sys/" + mount, `{"type": "` + p.engine.Type + `"}`},
		} {
			s.Op(act.verb, act.path, act.input)
			if err := look(); !fault.Is(err, fault.Unauthenticated) {
				t.Errorf("after %s %s its token is judged with %v", act.verb, act.path, err)
			}
		}
	}
}

// Vault Agent hands its token to an application, which has no certificate.
func TestCertificateThatOnlyARenewalRequires(t *testing.T) {
	t.Parallel()
	s, ca := coretest.New(t, coretest.Options{Methods: []engine.Engine{cert.Engine()}}).Unseal(), testca.New(t, "ca")
	s.Write("sys/auth/cert", `{"type": "cert"}`)
	s.Write("auth/cert/config", `{"bind_only_renewal": true}`)
	s.Write("auth/cert/config", `{"disable_binding": false}`)
	s.Write("auth/cert/certs/app", `{"certificate": %q}`, ca.PEM())
	agent := *s
	agent.Operator = ca.SPIFFE("spiffe://a/app").Certificate
	app := s.WithToken(agent.Must(engine.Write, "auth/cert/login", new(conclavev1.CertLoginRequest)).(*conclavev1.LoginResponse).Token)
	if _, err := app.Try(engine.Read, "auth/token/lookup-self", "{}"); err != nil {
		t.Fatal(err)
	}
	for _, shown := range []*x509.Certificate{nil, ca.SPIFFE("spiffe://a/other").Certificate, agent.Operator} {
		r := app.Request(engine.Write, "auth/token/renew-self", new(conclavev1.RenewTokenRequest))
		r.Certificate = shown
		if _, err := app.Do(r); (err == nil) != (shown == agent.Operator) {
			t.Errorf("renewal with the login's certificate (%v): %v", shown == agent.Operator, err)
		}
	}
}
