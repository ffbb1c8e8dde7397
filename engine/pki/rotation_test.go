package pki_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os/exec"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const rootRotation = "issuer/root/rotation"

func (m *mount) switchRoot() {
	m.t.Helper()
	m.write(rootRotation, nil)
	m.write(rootRotation+"/switch", nil)
}

// offlineCA has an intermediate as its default issuer, and the root without its key.
func offlineCA(t *testing.T) (m *mount, root, ca *testca.Pair) {
	m, root = newMount(t), outsideRoot(testca.New(t, "x"), "Offline", 1)
	ca = root.Issue(x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: root.Certificate.KeyUsage, NotAfter: root.Certificate.NotAfter})
	m.add(ca.PEM(), ca.KeyPEM(), root.PEM(), root.Revoke(1))
	return m, root, ca
}

func TestARetiredCAStaysRetired(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	m.intermediate("issuing", "root", fields{"ttl": "30d"})
	root := m.issuer("root")
	m.switchRoot()
	m.write(rootRotation+"/retire", fields{"force": true})
	m.rejects("issuer/issuing/issue/web", cn("a.example.com"), "below a retired issuer")
	m.ok(engine.Delete, "issuer/root", nil)
	m.rejects("issuer/issuing/issue/web", cn("a.example.com"), "below a retired issuer")

	m.write("config/issuers", fields{"default_follows_latest_issuer": true})
	m.rejects("issuer/"+m.add(root.Certificate)[0]+"/issue/web", cn("a.example.com"), "is retired")
	reissued := m.write("root/rotate/existing", fields{"common_name": "Root", "key_ref": root.KeyId}).(*rootBundle)
	m.rejects("issuer/"+reissued.IssuerId+"/issue/web", cn("a.example.com"), "is retired")
	m.advance(time.Minute)
	if m.issue("issue/web", cn("a.example.com")); m.document("trust/roots") != m.issuer("root-2").Certificate {
		t.Error("the retired root is published again")
	}
}

func TestARevokedIssuerStaysRevoked(t *testing.T) {
	t.Parallel()
	_, _, ca := offlineCA(t)
	m := newMount(t) // without the parent, under whose ID a revocation is stored
	m.add(ca.PEM(), ca.KeyPEM())
	m.write("issuer/default/revoke", nil)
	m.ok(engine.Delete, "root", nil)
	if !m.issuer(m.add(ca.PEM(), ca.KeyPEM())[0]).Revoked {
		t.Error("the import has undone the revocation")
	}
}

func TestRevokingARootRevokesItsCrossSignedCertificate(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]bool{"": true, "key_compromise": true, "superseded": false} {
		m := newCA(t)
		m.switchRoot()
		m.intermediate("issuing", "root-2", fields{"ttl": "30d"})
		cross := parse(m.document("chain"))
		m.write("issuer/root-2/revoke", fields{"reason": reason})
		_, err := m.do(engine.Write, "issuer/issuing/issue/web", cn("a.example.com"))
		if listed := lists(m.crl("root"), cross); listed != want || (err != nil) != want {
			t.Errorf("reason %q: listed: %t, issuing: %v", reason, listed, err)
		}
	}
}

func TestAlarmUntilAnOfflineRootListsARevokedIssuer(t *testing.T) {
	t.Parallel()
	m, root, ca := offlineCA(t)
	want := "revoke the serial number " + pki.Serial(ca.Certificate.SerialNumber)
	m.warns(engine.Write, "issuer/default/revoke", new(conclavev1.PKIRevokeRequest), want)
	m.write("issuer/default/revoke", nil)
	if m.advance(time.Minute); !strings.Contains(alarms(m), want) {
		t.Errorf("the alarms are %q", alarms(m))
	}
	m.add(root.Revoke(2, ca))
	if m.advance(time.Minute); alarms(m) != "" {
		t.Errorf("the alarms are still %q", alarms(m))
	}
}

func TestOpenSSLAcceptsTheCAChainWithEitherRoot(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("needs openssl")
	}
	s := &samples{mount: newCA(t), dir: t.TempDir()}
	s.switchRoot()
	s.intermediate("issuing", "root-2", fields{"ttl": "30d"})
	for _, issuer := range []string{"root-2", "issuing"} {
		s.write("config/issuers", fields{"default": issuer})
		b, _ := s.issue("issue/web", cn("a.example.com"))
		if own := s.document("ca/pem"); b.IssuingCa+"\n" != own || s.issuer(issuer).Certificate != own {
			t.Errorf("%s is shown with another certificate", issuer)
		}
		if b.CaChain[0] != b.IssuingCa {
			t.Errorf("the ca_chain of %s starts with another certificate", issuer)
		}
		chains := []string{s.document("chain")}
		if issuer == "issuing" {
			chains = append(chains, strings.Join(b.CaChain, "\n"), s.document("ca_chain"))
		}
		for _, chain := range chains {
			for _, root := range []string{"root", "root-2"} {
				if out, err := s.run("openssl", "verify", "-trusted", s.save("root", s.issuer(root).Certificate), "-untrusted", s.save("chain", chain), s.save("leaf", b.Certificate)); err != nil {
					t.Errorf("issued by %s, trusting %s: %s", issuer, root, out)
				}
			}
		}
	}
}

func TestAnExpiredCRLIsAnObstacle(t *testing.T) {
	t.Parallel()
	const rotation = "issuer/default/rotation"
	m, _, ca := offlineCA(t)
	m.write(rotation, nil)
	block, _ := pem.Decode([]byte(m.ok(engine.Read, rotation, nil).(*conclavev1.PKIRotation).Csr))
	csr, root, next := must(x509.ParseCertificateRequest(block.Bytes)), outsideRoot(testca.New(t, "x"), "Offline 2", 2), *ca.Certificate
	next.RawSubject, next.SubjectKeyId = csr.RawSubject, nil
	m.add(toPEM("CERTIFICATE", must(x509.CreateCertificate(nil, &next, root.Certificate, csr.PublicKey, root.Key))), root.PEM(), root.Revoke(1))
	m.advance(2 * time.Hour)
	m.rejects(rotation+"/switch", nil, "write a current one")
	current := &x509.RevocationList{Number: big.NewInt(2), ThisUpdate: m.now, NextUpdate: m.now.Add(time.Hour)}
	m.add(toPEM("X509 CRL", must(x509.CreateRevocationList(nil, current, root.Certificate, root.Key))))
	m.write(rotation+"/switch", nil)
}

func TestRotationsNameTheUnstoredCertificatesThatTheyMiss(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	m.write("roles/fast", fields{"no_store": true, "max_ttl": "1h"})
	m.write(rootRotation, nil)
	m.warns(engine.Delete, rootRotation, new(conclavev1.Nothing), "through issuer/root-2/")
	m.switchRoot()
	m.advance(2 * time.Hour)
	m.warns(engine.Write, rootRotation+"/retire", new(conclavev1.PKIRotationStep), "through issuer/root/")
	if got := fmt.Sprint(m.ok(engine.Read, rootRotation, nil).(*conclavev1.PKIRotation).NotCovered); !strings.Contains(got, "through issuer/root/") {
		t.Errorf("not covered: %s", got)
	}
}

func TestTheNewestCRLOutlastsItsIssuer(t *testing.T) {
	t.Parallel()
	m, root, ca := offlineCA(t)
	m.add(root.Revoke(2, ca))
	want := m.document("trust/crls")
	want = want[strings.LastIndex(want, "-----BEGIN"):]
	for _, crl := range []string{"", root.Revoke(1)} {
		m.ok(engine.Delete, "root", nil)
		m.add(ca.PEM(), ca.KeyPEM(), root.PEM(), crl)
		if !strings.Contains(m.document("trust/crls"), want) {
			t.Error("the newest CRL is not published")
		}
		m.rejects("issuers/import/cert", fields{"pem_bundle": root.Revoke(1)}, "newer CRL")
	}
}
