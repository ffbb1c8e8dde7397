package govern_test

import (
	"crypto/x509"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// cas builds CAs in several mounts.
type cas struct{ *scenario.Incident }

func newCAs(t *testing.T) cas {
	r := scenario.NewIncident(t, pki.Engine())
	r.Node.Clock = time.Now()
	return cas{r}
}

// write also checks the index, because the status of a certificate depends on other mounts.
func (c cas) write(path, format string, args ...any) scenario.Output {
	c.Helper()
	defer indexEqualsRecords(c.Stage)
	return c.Op(engine.Write, path, fmt.Sprintf(format, args...))
}

func (c cas) mount(paths ...string) {
	for _, path := range paths {
		c.write("sys/mounts/"+path, `{"type": "pki"}`)
	}
}

// add imports PEM text, and returns the path of the first new issuer.
func (c cas) add(mount, text string) string {
	c.Helper()
	return fmt.Sprint(mount, "/issuer/", c.write(mount+"/config/ca", `{"pem_bundle": %q}`, text)["imported_issuers"].([]any)[0])
}

func (c cas) document(path string) string {
	c.Helper()
	body, err := c.FetchCRL(path)
	if err != nil {
		c.Fatal(path, err)
	}
	return string(body)
}

// twoMounts has a root for 100 hours in "root". The mount "pki" has only its longer-lasting
// intermediate, which a token has signed.
func (c cas) twoMounts(token string) (root, intermediate, leaf scenario.Output) {
	c.mount("root", "pki")
	root = c.write("root/root/generate/exported", `{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "100h"}`)
	csr := c.write("pki/intermediate/generate/internal", `{"common_name": "Issuing", "key_type": "ec"}`).Text("csr")
	intermediate, err := c.As(token, engine.Write, "root/root/sign-intermediate", fmt.Sprintf(`{"csr": %q, "ttl": "700h"}`, csr))
	if err != nil {
		c.Fatal(err)
	}
	c.add("pki", intermediate.Text("certificate"))
	c.write("pki/roles/web", `{"allow_any_name": true, "key_type": "ec", "ttl": "1h"}`)
	return root, intermediate, c.write("pki/issue/web", `{"common_name": "a", "ttl": "200h"}`)
}

// expect checks the status of a certificate of "pki", and that the list and issuing agree.
func (c cas) expect(leaf scenario.Output, want string) {
	c.Helper()
	status := c.Op(engine.Read, "pki/cert/"+leaf.Text("serial_number"), "").Text("status")
	listed := strings.Contains(fmt.Sprint(c.Op(engine.Read, "sys/inventory", `{"path": "pki", "expiring_seconds": 1000000}`)), leaf.Text("serial_number"))
	_, err := c.As("", engine.Write, "pki/issue/web", `{"common_name": "b"}`)
	if valid := want == "valid"; status != want || listed != valid || (err == nil) != valid {
		c.Errorf("want %s, got %s, listed as valid: %t, issuing: %v", want, status, listed, err)
	}
}

func (c cas) awaitAlarms(want ...string) {
	c.Helper()
	c.Until(func() error {
		var got string
		c.CommitDirectly(func(tx *state.Tx) error {
			for path, x := range tx.View.Scan("", "") {
				if strings.Contains(path, strings.TrimSuffix(engine.AlarmPattern, "*")) {
					got += x.Description + "\n"
				}
			}
			return nil
		})
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(got, text) }) {
			return fmt.Errorf("the alarms are %q, want %q", got, want)
		}
		return nil
	})
}

// Orders spared only the issuers of the mount that had signed a certificate.
func TestOrdersSpareCACertificates(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	c.Policy("sign", `path "root/*" { capabilities = ["update"] }`)
	ada := c.NamedToken("ada", "sign")
	_, intermediate, leaf := c.twoMounts(ada.Token)
	for _, selector := range []string{"token=" + ada.Accessor, "mount=root", "issuer=root/issuer/root", "name=Issuing"} {
		if got := c.LeftOut(selector, "ca-certificate", order.Revoke); !strings.HasSuffix(got, "depend on this CA: 1\n") {
			t.Errorf("%s leaves out %q", selector, got)
		}
	}
	c.Finish(c.Activate(scenario.Statement("token="+ada.Accessor, order.Revoke)))
	c.expect(leaf, "valid")
	c.Activate(&conclavev1.OrderStatement{Actions: []string{order.Configure}, Settings: &conclavev1.BreakGlassSettings{
		Approvers: []*conclavev1.BreakGlassSettings_Approver{{Name: "alice"}, {Name: "bob"}, {Name: "carol"}}, Threshold: 2,
		Rules: []*conclavev1.BreakGlassSettings_Rule{{Threshold: 3, Selector: []string{"mount=root"}}},
	}})
	said := c.Propose(scenario.Statement("serial="+intermediate.Text("serial_number"), order.Revoke))
	if plan := c.PlanOf(said.Selector[0], order.Revoke); plan.Required != 3 {
		t.Fatalf("the rule for the mount does not cover its CA certificate: %d approvals", plan.Required)
	}
	for _, a := range []*scenario.Approver{c.Alice, c.Bob, c.Carol} {
		a.Approve(said)
	}
	if got := c.Finish(said); !strings.Contains(got, "issuer:done") {
		t.Errorf("the targets are %s", got)
	}
	c.expect(leaf, "revoked")
	c.Advance(time.Second)
	c.awaitAlarms("is revoked")
	c.Op(engine.Delete, "sys/mounts/root", "")
	c.expect(leaf, "revoked")
}

func TestTheEndOfARootOutlastsItsMount(t *testing.T) {
	t.Parallel()
	for want, steps := range map[string][]string{"below the revoked": {"revoke"}, "below a retired": {"rotation", "rotation/switch", "rotation/retire"}} {
		c := newCAs(t)
		c.twoMounts("")
		for _, step := range steps {
			c.Op(engine.Write, "root/issuer/root/"+step, map[string]string{"rotation/retire": `{"force": true}`}[step])
		}
		c.Op(engine.Delete, "sys/mounts/root", "")
		c.Rejects(engine.Write, "pki/issue/web", `{"common_name": "b"}`, want)
	}
}

func TestMountsWithOneKeyRetireTogether(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	root, _, _ := c.twoMounts("")
	c.mount("second")
	c.add("second", root.Text("certificate")+"\n"+root.Text("private_key"))
	c.write("second/roles/web", `{"allow_any_name": true, "key_type": "ec", "ttl": "1h"}`)
	c.write("root/issuer/root/rotation", `{}`)
	c.write("root/issuer/root/rotation/switch", `{}`)
	c.Rejects(engine.Write, "root/issuer/root/rotation/retire", "", "would also retire")
	c.write("root/issuer/root/rotation/retire", `{"force": true}`)
	c.Rejects(engine.Write, "second/issue/web", `{"common_name": "b"}`, "is retired")
}

// Only mounts with roles raised alarms, and only for their own issuers.
func TestARootInAnotherMountExpires(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	_, _, leaf := c.twoMounts("")
	c.Advance(95 * time.Hour)
	c.awaitAlarms("the issuer root expires", "the issuer root/issuer/root expires")
	c.expect(leaf, "valid")
	c.Advance(6 * time.Hour)
	c.awaitAlarms("the issuer root expires", "has no valid chain")
	c.expect(leaf, "expired")
}

func TestCopiesOfACAHaveNoEffect(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	root, intermediate, leaf := c.twoMounts("")
	before := c.document("pki/trust/roots") + c.document("pki/chain")
	c.mount("other")
	c.write("other/root/generate/internal", `{"common_name": "Root", "key_type": "ec"}`)
	cross := c.write("other/root/sign-self-issued", `{"certificate": %q}`, root.Text("certificate"))
	var copies []string
	for _, ca := range []scenario.Output{cross, root, intermediate} {
		copies = append(copies, c.add("other", ca.Text("certificate")))
	}
	if c.document("pki/trust/roots")+c.document("pki/chain") != before {
		t.Error("another mount has changed the roots or the chain")
	}
	c.write("other/revoke", `{"certificate": %q}`, leaf.Text("certificate"))
	for _, issuer := range append(copies, "other/issuer/default") {
		c.write(issuer+"/revoke", `{}`)
	}
	c.expect(leaf, "valid")
	c.Op(engine.Delete, "sys/mounts/root", "") // the revoked copies are now the only ones
	c.expect(leaf, "valid")
}

func TestMountsWithOneKeyShareRevocations(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	root, intermediate, leaf := c.twoMounts("")
	c.mount("second")
	c.add("second", root.Text("certificate")+"\n"+root.Text("private_key"))
	c.document("root/crl") // which is then cached
	c.write("second/revoke", `{"certificate": %q}`, intermediate.Text("certificate"))
	c.expect(leaf, "revoked")
	if list, err := x509.ParseRevocationList([]byte(c.document("root/crl"))); err != nil || len(list.RevokedCertificateEntries) != 1 {
		t.Errorf("the CRL of the first mount lacks the revocation: %v", err)
	}
}

func TestTheLargestImportedCRLFitsATransaction(t *testing.T) {
	t.Parallel()
	c, root := newCAs(t), testca.New(t, "Root")
	var revoked []*testca.Pair
	for n := range int64(1000) {
		revoked = append(revoked, &testca.Pair{Certificate: &x509.Certificate{SerialNumber: big.NewInt(n + 1)}})
	}
	c.mount("pki")
	c.add("pki", root.PEM()+root.KeyPEM()+root.Revoke(1, revoked...))
	if list, err := x509.ParseRevocationList([]byte(c.document("pki/crl"))); err != nil || len(list.RevokedCertificateEntries) != len(revoked) {
		t.Errorf("the CRL lacks revocations: %v", err)
	}
}

func TestAnImportedCRLOutlastsItsRoot(t *testing.T) {
	t.Parallel()
	c := newCAs(t)
	c.mount("copy", "pki")
	root := testca.New(t, "Offline")
	ca := root.Issue(x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: root.Certificate.KeyUsage})
	c.add("pki", ca.PEM()+ca.KeyPEM()+root.PEM())
	c.write("pki/roles/web", `{"allow_any_name": true, "key_type": "ec", "ttl": "1m"}`)
	c.add("copy", root.PEM()+root.Revoke(1, ca))
	c.Op(engine.Delete, "copy/root", "")
	c.Rejects(engine.Write, "pki/issue/web", `{"common_name": "b"}`, "revoked")
}
