package core_test

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func TestCallsWithoutAToken(t *testing.T) {
	t.Parallel()
	for name := range scenario.NewWorkload(t).Callers() {
		t.Run(name, func(t *testing.T) {
			w := scenario.NewWorkload(t)
			call := w.Callers()[name]
			read := func() *core.Request {
				return call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			}
			w.Expect(0, read(), "the first call")
			before := w.Node.Index()
			w.Expect(0, read(), "the second")
			if w.Node.Index() != before {
				t.Error("a caller who is known changes the state by reading")
			}
			key := call(engine.Write, "secret/data/app/new", scenario.Put("app/new", "v"))
			key.IdempotencyKey = "k"
			w.Expect(0, key, "a write")
			w.Expect(0, key, "the same write again")
			w.Expect(fault.Denied, call(engine.Read, "secret/data/other", &conclavev1.GetRequest{Path: "other"}), "another secret")
			w.Expect(fault.Precondition, call(engine.Read, "auth/token/lookup-self", &conclavev1.LookupTokenRequest{}), "a look at the token that there is not")

			w.Must(engine.Write, "sys/policies/acl/default", &conclavev1.WritePolicyRequest{Policy: `path "auth/token/create" { capabilities = ["update"] }`})
			w.Expect(fault.Precondition, call(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{}), "a token whose parent nobody could revoke")

			w.Must(engine.Write, "sys/policies/acl/app", &conclavev1.WritePolicyRequest{Policy: `path "secret/data/app/*" { capabilities = ["list"] }`})
			w.Expect(fault.Denied, read(), "after the policy has changed")
			w.Must(engine.Write, "sys/policies/acl/app", &conclavev1.WritePolicyRequest{Policy: `path "secret/data/app/*" { capabilities = ["read"] }`})
			w.Expect(0, read(), "after it has changed back")

			role, gone := "auth/cert/certs/app", proto.Message(&conclavev1.CertRequest{})
			if name == "jwt" {
				role, gone = "auth/jwt/role/app", &conclavev1.JWTRequest{}
			}
			w.Must(engine.Delete, role, gone)
			w.Expect(fault.Unauthenticated, read(), "once the role is gone")
			w.Must(engine.Delete, "sys/auth/"+name, &conclavev1.AuthMethodRequest{})
			w.Expect(fault.Unauthenticated, read(), "once the method is gone")
		})
	}
}

// A token that is bound to a certificate is worth no more than that: who has stolen both a month
// ago has nothing. TLS checks no dates of certificates that others have issued.
func TestTokenEndsWithItsCertificate(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	svid := w.Callers()["cert"]
	out, err := w.Do(svid(engine.Write, "auth/cert/login", new(conclavev1.CertLoginRequest)))
	if err != nil {
		t.Fatal(err)
	}
	look := svid(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
	look.Token = out.(*conclavev1.LoginResponse).Token
	w.Expect(0, look, "a bound token")
	w.Node.Clock = w.Node.Clock.Add(2 * time.Hour)
	w.Expect(fault.Unauthenticated, look, "once the certificate has expired")
}

// A token of a certificate is not renewed when its method would refuse a login by now. The method
// alone knows of revocations, and was not asked.
func TestRevokedCertificateRenewsNothing(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	w.Policy("app", `path "auth/token/renew" { capabilities = ["update"] }`)
	pair := w.CA.SPIFFE("spiffe://a.example/app")
	call := func(path, token string, in proto.Message) *core.Request {
		return &core.Request{
			ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Certificate: pair.Certificate, Token: token,
			Ops: []core.Op{{Verb: engine.Write, Path: path, Input: in}},
		}
	}
	out, err := w.Do(call("auth/cert/login", "", new(conclavev1.CertLoginRequest)))
	if err != nil {
		t.Fatal(err)
	}
	token := out.(*conclavev1.LoginResponse).Token
	w.Expect(0, call("auth/token/renew-self", token, new(conclavev1.RenewTokenRequest)), "a renewal")
	w.Must(engine.Write, "auth/cert/crls/ca", &conclavev1.CertCRL{Crl: w.CA.Revoke(1, pair)})
	for _, path := range []string{"auth/token/renew-self", "auth/token/renew"} {
		in := new(conclavev1.RenewTokenRequest)
		if path == "auth/token/renew" {
			in.Token = token
		}
		w.Expect(fault.Unauthenticated, call(path, token, in), "a renewal by a revoked certificate at "+path)
	}
}

// A token that is bound to a certificate made others that were not: they worked from anywhere, and
// renewed it after the certificate was revoked.
func TestBindingToACertificateIsInherited(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	w.Policy("app", `path "secret/data/app/*" { capabilities = ["read"] } path "auth/token/*" { capabilities = ["create", "read", "update"] }`)
	w.Op(engine.Write, "auth/token/roles/web", `{"allowed_policies": "app", "token_period": "1h"}`)
	own, other := w.CA.SPIFFE("spiffe://a.example/app"), w.CA.SPIFFE("spiffe://a.example/app")
	call := func(token string, by *testca.Pair, verb engine.Verb, path, in string) (scenario.Output, error) {
		r := w.Request(verb, path, &conclavev1.CallRequest{Input: []byte(in)})
		if r.Certificate, r.Token, r.Remote = nil, token, "10.0.0.1:1"; by != nil {
			r.Certificate = by.Certificate
		}
		out, err := w.Do(r)
		if err != nil {
			return nil, err
		}
		text, err := engine.Encode(out)
		a := scenario.Output{}
		return a, errors.Join(err, json.Unmarshal(text, &a))
	}
	token := func(maker, path, in string) string {
		t.Helper()
		a, err := call(maker, own, engine.Write, path, in)
		if err != nil {
			t.Fatalf("%s %s: %v", path, in, fault.Detail(err))
		}
		return a.Text("token")
	}
	parent := token("", "auth/cert/login", "{}")
	child := token(parent, "auth/token/create", "{}")
	bound := map[string]string{
		"its own": parent, "a child's": child, "a grandchild's": token(child, "auth/token/create", "{}"), "a batch child's": token(parent, "auth/token/create", `{"type": "batch"}`),
		"an orphan's": token(parent, "auth/token/create-orphan", "{}"), "that of who has no token": token("", "auth/token/create-orphan", "{}"),
	}
	free := token(parent, "auth/token/create/web", "{}")
	for name, x := range bound {
		for by, want := range map[*testca.Pair]fault.Kind{own: 0, other: fault.Denied, nil: fault.Denied} {
			if _, err := call(x, by, engine.Read, "secret/data/app/db", ""); want == 0 && err != nil || want != 0 && !fault.Is(err, want) {
				t.Errorf("%s with a certificate %t, its own %t: %v", name, by != nil, by == own, err)
			}
		}
	}
	if _, err := call(free, nil, engine.Read, "secret/data/app/db", ""); err != nil {
		t.Errorf("a token role gives none that works by itself: %v", err)
	}
	sum := sha256.Sum256(other.Certificate.Raw)
	r := w.Request(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{CertificateSha256: sum[:]})
	r.Certificate, r.Token, r.Remote = own.Certificate, parent, "10.0.0.1:1"
	w.Expect(fault.Denied, r, "a token for another certificate")

	for name, x := range bound {
		if name == "a batch child's" {
			continue
		}
		if _, err := call(x, own, engine.Write, "auth/token/renew-self", "{}"); err != nil {
			t.Errorf("renewal of %s: %v", name, err)
		}
		for who, by := range map[string]string{"a token that needs no certificate": free, "an operator": w.Init.RootToken} {
			if _, err := call(by, nil, engine.Write, "auth/token/renew", `{"token": "`+x+`"}`); !fault.Is(err, fault.Denied) {
				t.Errorf("%s renews %s: %v", who, name, err)
			}
		}
	}
	w.Must(engine.Write, "auth/cert/crls/ca", &conclavev1.CertCRL{Crl: w.CA.Revoke(1, own)})
	for name, x := range bound {
		if _, err := call(x, own, engine.Read, "secret/data/app/db", ""); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s with a revoked certificate: %v", name, err)
		}
	}
}

func TestProofsEnd(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	for name, call := range w.Callers() {
		read := call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
		w.Expect(0, read, name+" now")
		w.Node.Clock = w.Node.Clock.Add(2 * time.Hour)
		w.Expect(fault.Unauthenticated, read, name+" after its end")
		w.Node.Clock = w.Node.Clock.Add(-2 * time.Hour)
	}
}

// Audit knows who calls without a token as it knows who logs in.
func TestAuditKnowsCallersWithoutAToken(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	who := map[string]bool{}
	for name, call := range w.Callers() {
		in := proto.Message(&conclavev1.CertLoginRequest{})
		if name == "jwt" {
			in = &conclavev1.JWTLoginRequest{Jwt: call(engine.Read, "", nil).Token}
		}
		login := call(engine.Write, "auth/"+name+"/login", in)
		login.Method, login.Token = "", ""
		w.Expect(0, login, "login by "+name)
		w.Expect(0, call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}), "call by "+name)
	}
	files, err := filepath.Glob(filepath.Join(w.AuditDir, "*.jsonl"))
	if err != nil || len(files) == 0 {
		t.Fatal(err)
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	calls := 0
	for line := range strings.Lines(string(text)) {
		if r, err := audit.Parse([]byte(line)); err == nil && r.Identity.Kind != "" && r.Remote == "10.0.0.1:1" {
			who[r.Identity.Kind+" "+r.Identity.Name+" "+r.Identity.ID] = true
			calls++
		}
	}
	if len(who) != 2 || calls < 6 {
		t.Errorf("two callers are %d in audit, in %d records: %v", len(who), calls, who)
	}
}

// A certificate that claims to be of the cluster is judged by the cluster's authority alone,
// whoever else is trusted.
func TestForgedClusterCertificates(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	for _, uri := range append([]*url.URL{{Scheme: "CONCLAVE", Host: "testcluster", Path: "/operator/x"}}, w.Operator.URIs...) {
		forged := w.CA.Issue(x509.Certificate{URIs: []*url.URL{uri}, SerialNumber: w.Operator.SerialNumber})
		for _, method := range []string{"", "auth/cert"} {
			r := w.Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			r.Certificate, r.Method = forged.Certificate, method
			w.Expect(fault.Unauthenticated, r, uri.String()+" by "+method)
		}
	}
	r := w.Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	r.Role = "app"
	w.Expect(fault.Invalid, r, "a role without a method")
	r.Method = "secret"
	w.Expect(fault.Unauthenticated, r, "a method that is none")
}

func BenchmarkInline(b *testing.B) {
	w := scenario.NewWorkload(b)
	for name, call := range w.Callers() {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := w.Do(call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// A token that was made with a certificate is useless to whoever has another one, however good, and
// is not renewed for them either (RFC 8705).
func TestTokenOfACertificateNeedsIt(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	own, other := w.CA.SPIFFE("spiffe://a.example/app"), w.CA.SPIFFE("spiffe://a.example/app")
	call := w.Callers()["cert"]
	login := call(engine.Write, "auth/cert/login", &conclavev1.CertLoginRequest{})
	login.Certificate = own.Certificate
	out, err := w.Do(login)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		cert *x509.Certificate
		want fault.Kind
	}{{"its own", own.Certificate, 0}, {"another one", other.Certificate, fault.Denied}, {"another one for the same key", own.Again().Certificate, fault.Denied}, {"none", nil, fault.Denied}, {"an operator's", w.Operator, fault.Denied}} {
		for _, r := range []*core.Request{
			call(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}),
			call(engine.Write, "auth/token/renew-self", &conclavev1.RenewTokenRequest{}),
		} {
			r.Certificate, r.Token = tt.cert, out.(*conclavev1.LoginResponse).Token
			w.Expect(tt.want, r, r.Ops[0].Path+" with "+tt.name)
		}
	}
	token := out.(*conclavev1.LoginResponse)
	for path, in := range map[string]proto.Message{
		"auth/token/renew": &conclavev1.RenewTokenRequest{Token: token.Token}, "auth/token/renew-accessor": &conclavev1.RenewTokenRequest{Accessor: token.Accessor},
	} {
		r := call(engine.Write, path, in)
		r.Certificate = other.Certificate
		w.Expect(fault.Denied, r, path+" by another one")
	}
}

// Whoever is in many groups has a long claim, which must not keep them out where a role makes
// metadata of it. Neither must an address of two lines.
func TestLongClaimsLogIn(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	w.Op(engine.Write, "auth/jwt/role/app", `{"claim_mappings": {"groups": "groups", "address": "address"}}`)
	groups := make([]string, 200)
	for i := range groups {
		groups[i] = fmt.Sprintf("department-%03d-members", i)
	}
	r := w.Request(engine.Write, "auth/jwt/login", &conclavev1.JWTLoginRequest{Role: "app", Jwt: w.IDP.Sign(map[string]any{
		"sub": "app", "aud": "conclave", "groups": groups, "address": "1 High Street\nTown",
	})})
	r.Certificate, r.Remote = nil, "10.0.0.1:1"
	answer, err := w.Do(r)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	out := answer.(*conclavev1.LoginResponse)
	if out.Metadata["groups"] != strings.Join(groups, ",") || out.Metadata["address"] != `1 High Street\u000aTown` {
		t.Errorf("the metadata is %v", out.Metadata)
	}
	if _, err := w.By(out.Token).Get("app/db"); err != nil {
		t.Errorf("the token does not work: %v", err)
	}
}
