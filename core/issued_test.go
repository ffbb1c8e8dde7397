package core_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/krl"
	"github.com/conclave-secrets/conclave/internal/order"
)

// mountPKI creates the issuers root and leaf (the default), and the roles web, api and fast (with
// no_store). It returns the root's certificate.
func (s *stage) mountPKI() string {
	s.Helper()
	s.op(engine.Write, "sys/mounts/pki", `{"type": "pki", "config": {"max_lease_ttl": "87600h"}}`)
	root := s.op(engine.Write, "pki/root/generate/internal", `{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "87600h"}`)
	csr := s.op(engine.Write, "pki/intermediate/generate/internal", `{"common_name": "Leaf", "key_type": "ec"}`).text("csr")
	signed := s.op(engine.Write, "pki/root/sign-intermediate", fmt.Sprintf(`{"csr": %q, "common_name": "Leaf", "ttl": "43800h"}`, csr))
	imported := s.op(engine.Write, "pki/intermediate/set-signed", fmt.Sprintf(`{"certificate": %q}`, signed.text("certificate")))
	s.op(engine.Patch, fmt.Sprint("pki/issuer/", imported["imported_issuers"].([]any)[0]), `{"issuer_name": "leaf"}`)
	s.op(engine.Write, "pki/config/issuers", `{"default": "leaf"}`)
	for role, more := range map[string]string{"web": `"ttl": "2160h", "environment": "prod"`, "api": `"ttl": "1h"`, "fast": `"ttl": "1h", "max_ttl": "1h", "no_store": true`} {
		s.op(engine.Write, "pki/roles/"+role, `{"allowed_domains": ["example.com"], "allow_subdomains": true, "key_type": "ec", `+more+`}`)
	}
	s.policy("issue", `path "pki/*" { capabilities = ["update"] } path "ssh/*" { capabilities = ["update"] }`)
	return root.text("certificate")
}

func certificateIn(t testing.TB, text string) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		t.Fatalf("no certificate in %q", text)
	}
	return parse(t, block.Bytes)
}

// issueAs returns the certificate of NAME.example.com.
func (s *stage) issueAs(token, path, name string) *x509.Certificate {
	s.Helper()
	out, err := s.as(token, engine.Write, "pki/"+path, `{"common_name": "`+name+`.example.com"}`)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return certificateIn(s, out.text("certificate"))
}

// fetch reads a revocation list anonymously.
func (s *stage) fetch(path string) ([]byte, error) {
	r := s.request(engine.Read, path, new(conclavev1.RawRequest))
	r.Certificate = nil
	out, err := s.do(r)
	list, _ := out.(*conclavev1.RawResponse)
	return list.GetBody(), err
}

// onCRL returns the first labels of the names of those certificates that a CRL lists.
func (s *stage) onCRL(all ...*x509.Certificate) string {
	s.Helper()
	var names []string
	for _, issuer := range []string{"root", "leaf"} {
		der, err := s.fetch("pki/issuer/" + issuer + "/crl/der")
		if err != nil {
			s.Fatal(fault.Detail(err))
		}
		crl, err := x509.ParseRevocationList(der)
		if err != nil {
			s.Fatal(err)
		}
		for _, c := range all {
			if slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(c.SerialNumber) == 0 }) {
				names = append(names, strings.TrimSuffix(c.Subject.CommonName, ".example.com"))
			}
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func setUpIssuing(t *testing.T) *response {
	r := setUpResponse(t, pki.Engine(), ssh.Engine())
	r.node.clock = time.Now() // audit records have the time of the machine
	r.mountPKI()
	return r
}

func TestOrdersRevokeIssuedCertificates(t *testing.T) {
	t.Parallel()
	for selector, want := range map[string]string{
		"token=ADA":                             "a a.fast a.root",
		"entity=ENTITY":                         "ci ci.fast",
		"role=auth/approle/role/runner":         "ci ci.fast",
		"token=ADA role=pki/roles/fast":         "a.fast",
		"role=pki/roles/web":                    "a b",
		"role=pki/roles/fast":                   "a.fast ci.fast",
		"issuer=pki/issuer/root":                "a.root",
		"name=B.example.com":                    "b",
		"name=*.fast.example.com":               "a.fast ci.fast",
		"serial=SERIAL":                         "ci.fast",
		"environment=prod kind=certificate":     "a b",
		"kind=secret":                           "",
		"path=pki/issuer/leaf":                  "Leaf a a.fast b ci ci.fast",
		"path=pki/issuer/root":                  "Leaf a a.fast a.root b ci ci.fast",
		"mount=pki":                             "a a.fast a.root b ci ci.fast",
		"name=b.example.com name=a.example.com": "a b",
	} {
		t.Run(selector, func(t *testing.T) {
			t.Parallel()
			r := setUpIssuing(t)
			login := r.appRole()
			r.op(engine.Write, "auth/approle/role/runner", `{"token_policies": "issue"}`)
			runner, err := login()
			if err != nil {
				t.Fatal(err)
			}
			ada := r.named("ada", "issue")
			all := []*x509.Certificate{
				r.issueAs(ada.Token, "issue/web", "a"), r.issueAs(ada.Token, "issue/fast", "a.fast"), r.issueAs(ada.Token, "issuer/root/issue/api", "a.root"),
				r.issueAs("", "issue/web", "b"), r.issueAs(runner, "issue/api", "ci"), r.issueAs(runner, "issue/fast", "ci.fast"),
				certificateIn(t, r.op(engine.Read, "pki/issuer/leaf", "").text("certificate")),
			}
			self, _ := r.by(runner).lookup()
			r.by(runner).op(engine.Write, "auth/token/revoke-self", "") // the certificates outlive the token
			given := strings.NewReplacer("ADA", ada.Accessor, "ENTITY", self.GetEntityId(), "SERIAL", fmt.Sprintf("%X", all[5].SerialNumber)).Replace(selector)
			said := r.give(statement(given, order.Revoke, order.Disable))
			targets := r.finish(said)
			if got := r.onCRL(all...); got != want { // the order is still in force
				t.Errorf("the CRLs list %q, want %q; the targets are %s", got, want, targets)
			}
			if manual := strings.Contains(targets, "issuer:manual"); manual != (selector == "path=pki/issuer/root") {
				t.Errorf("only a root has to be removed from trust stores; the targets are %s", targets)
			}
		})
	}
}

func TestOrderDisablesOneIssuingRole(t *testing.T) {
	t.Parallel()
	r := setUpIssuing(t)
	token := r.named("ada", "issue").Token
	r.give(statement("role=pki/roles/web", order.Disable))
	for path, blocked := range map[string]bool{"issue/web": true, "issuer/root/issue/web": true, "issue/api": false} {
		if _, err := r.as(token, engine.Write, "pki/"+path, `{"common_name": "a.example.com"}`); fault.Is(err, fault.Denied) != blocked || !blocked && err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
	for _, selector := range []string{"role=pki/roles/wbe", "issuer=pki/issuer/other", "kind=certs", "serial=xyz", "name=a*b", "role=pki/roles/web role=auth/token"} {
		if _, err := r.tryPropose(statement(selector, order.Revoke)); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", selector, err)
		}
	}
}

func TestOrderRevokesSSHCertificates(t *testing.T) {
	t.Parallel()
	r := setUpIssuing(t)
	r.op(engine.Write, "sys/mounts/ssh", `{"type": "ssh"}`)
	r.op(engine.Write, "ssh/config/ca", `{"generate_signing_key": true, "key_type": "ed25519"}`)
	for role, unstored := range map[string]bool{"kept": false, "fast": true} {
		r.op(engine.Write, "ssh/roles/"+role, fmt.Sprintf(`{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "ttl": "1h", "no_store": %t}`, unstored))
		for _, user := range []string{"ada", "bob"} {
			r.op(engine.Write, "ssh/issue/"+role, `{"key_type": "ed25519", "valid_principals": "`+user+`"}`)
		}
	}
	for _, step := range []struct {
		selector      string
		serials, keys int
	}{{"name=ada", 2, 0}, {"mount=ssh", 4, 0}, {"path=ssh/issuer/default", 4, 1}} {
		r.finish(r.give(statement(step.selector, order.Revoke)))
		data, err := r.fetch("ssh/krl")
		if list, _ := krl.Parse(data); err != nil || len(list.Serials) != step.serials || len(list.Keys) != step.keys {
			t.Errorf("after %s, the KRL has %+v, %v", step.selector, list, err)
		}
	}
}

// The logs of a new cluster lack what the old one has issued.
func TestUnstoredCertificatesAreResidual(t *testing.T) {
	t.Parallel()
	old := setUpIssuing(t)
	old.issueAs("", "issue/fast", "a")
	s := setUpCluster(t, "second", pki.Engine()).unseal()
	s.mustRestore(&snapshot.Request{Shares: old.init.Shares}, old.archive())
	s.op(engine.Write, "sys/hold/confirm", "")
	r := &response{s, s.newApprover("alice"), s.newApprover("bob"), nil}
	s.op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	if got := listed(r.planOf("role=pki/roles/web", order.Revoke).Targets, true); got != "" {
		t.Errorf("a role that stores its certificates has the targets %s", got)
	}
	said := r.give(statement("name=a.example.com", order.Revoke))
	r.awaitTarget(said, order.Residual, order.Residual, "former nodes")
	s.node.clock = s.node.clock.Add(time.Hour + time.Second)
	r.awaitTarget(said, order.Done, order.Done, "expired")
}

// An approval searches no audit log, so it cannot know which certificates an order will find.
func TestApprovalRulesCoverUnstoredCertificates(t *testing.T) {
	t.Parallel()
	r := setUpIssuing(t)
	r.issueAs("", "issue/fast", "a")
	r.give(&conclavev1.OrderStatement{Actions: []string{order.Configure}, Settings: &conclavev1.BreakGlassSettings{
		Approvers: []*conclavev1.BreakGlassSettings_Approver{{Name: "alice"}, {Name: "bob"}, {Name: "carol"}}, Threshold: 2,
		Rules: []*conclavev1.BreakGlassSettings_Rule{{Threshold: 3, Selector: []string{"role=pki/roles/fast"}}},
	}})
	for selector, want := range map[string]string{"name=a.example.com": order.Pending, "role=pki/roles/web": order.Running} {
		if got := r.stateOf(r.give(statement(selector, order.Revoke))); got != want {
			t.Errorf("with two approvals, %s is %s", selector, got)
		}
	}
}
