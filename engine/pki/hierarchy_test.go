package pki_test

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// outsideRoot returns a root as OpenSSL writes it, with its name as a UTF8String.
func outsideRoot(of *testca.Pair, name string, keyID byte) *testca.Pair {
	root, t := *of, *of.Certificate
	value := asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(name)}
	t.RawSubject = must(asn1.Marshal(pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: value}}}))
	t.SerialNumber, t.SubjectKeyId, t.NotAfter = big.NewInt(int64(keyID)), []byte{keyID}, time.Now().AddDate(1, 0, 0)
	root.Certificate = must(x509.ParseCertificate(must(x509.CreateCertificate(nil, &t, &t, of.Key.Public(), of.Key))))
	return &root
}

func (m *mount) add(texts ...string) []string {
	m.t.Helper()
	return m.write("config/ca", fields{"pem_bundle": strings.Join(texts, "")}).(*imported).ImportedIssuers
}

func (m *mount) document(path string) string {
	m.t.Helper()
	return string(m.ok(engine.Read, path, nil).(*conclavev1.RawResponse).Body)
}

func (m *mount) warns(verb engine.Verb, path string, in proto.Message, want string) {
	m.t.Helper()
	if r := m.Try(verb, path, in); r.Err != nil || !strings.Contains(fmt.Sprint(r.Warnings), want) {
		m.t.Errorf("%s: got %q and %v, want a warning with %q", path, r.Warnings, r.Err, want)
	}
}

// A CA was the bytes of its name, and its CRL had the key identifier of its oldest certificate.
func TestCertificatesOfOneCAShareRevocations(t *testing.T) {
	t.Parallel()
	m, first := newMount(t), outsideRoot(testca.New(t, "x"), "Example Root", 1)
	second, early, late := outsideRoot(first, " example  ROOT", 2), first.Issue(x509.Certificate{}), first.Issue(x509.Certificate{})
	old := m.add(first.PEM(), first.KeyPEM())[0]
	m.write("revoke", fields{"certificate": early.PEM()})
	next := m.add(second.PEM())[0]
	m.crl(next) // which is then cached
	m.write("revoke", fields{"certificate": late.PEM()})
	sum := sha256.Sum256(slices.Concat(first.Certificate.RawSubject, first.Certificate.RawSubjectPublicKeyInfo))
	if _, found, _ := m.State.Begin().Get(fmt.Sprintf("\x00revoked/%s/%x", pki.Serial(late.Certificate.SerialNumber), sum[:16])); !found {
		t.Error("the revocation is not where 0.3.0 stores it")
	}
	for _, when := range []string{"with the first certificate", "without it"} {
		list := m.crl(next)
		if !lists(list, early.Certificate) || !lists(list, late.Certificate) || list.AuthorityKeyId[0] != 2 || !bytes.Equal(list.RawIssuer, second.Certificate.RawSubject) {
			t.Errorf("%s: the CRL has %d entries and the key identifier %x", when, len(list.RevokedCertificateEntries), list.AuthorityKeyId)
		}
		_, _ = m.do(engine.Delete, "issuer/"+old, nil)
	}
}

func TestAKnownCAKeepsItsNameAndKeyIdentifier(t *testing.T) {
	t.Parallel()
	m, root := newCA(t), outsideRoot(testca.New(t, "x"), "Outside", 7)
	key := m.issuer(m.add(root.PEM(), root.KeyPEM())[0]).KeyId
	_, cross := m.issue("issuer/root/sign-intermediate", fields{"csr": m.write("intermediate/cross-sign", fields{"key_ref": key}).(*conclavev1.PKICSR).Csr})
	reissued := parse(m.write("root/rotate/existing", fields{"common_name": "Outside", "key_ref": key}).(*rootBundle).Certificate)
	for _, c := range []*x509.Certificate{cross, reissued} {
		if !bytes.Equal(c.RawSubject, root.Certificate.RawSubject) || !bytes.Equal(c.SubjectKeyId, []byte{7}) {
			t.Errorf("%s has signed the name %x and the key identifier %x", c.Issuer, c.RawSubject, c.SubjectKeyId)
		}
	}
}

// An import skipped CRLs.
func TestImportTakesCRLs(t *testing.T) {
	t.Parallel()
	m, root := newMount(t), outsideRoot(testca.New(t, "x"), "Offline", 1)
	ca := root.Issue(x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: root.Certificate.KeyUsage, NotAfter: root.Certificate.NotAfter})
	leaf, empty := ca.Issue(x509.Certificate{}), root.Revoke(1)
	m.add(ca.PEM(), ca.KeyPEM(), ca.Revoke(1, leaf), root.PEM(), empty)
	if m.advance(time.Minute); !lists(m.crl("default"), leaf.Certificate) || !strings.Contains(m.document("trust/crls"), empty) || alarms(m) != "" {
		t.Errorf("an imported CRL is not published, or there are alarms: %s", alarms(m))
	}
	large := ca.PEM() + ca.Revoke(2, slices.Repeat([]*testca.Pair{leaf}, 1001)...)
	m.warns(engine.Write, "config/ca", &conclavev1.PKIImportRequest{PemBundle: large}, "revocations replay")
	m.rejects("config/ca", fields{"pem_bundle": testca.New(t, "Offline").Revoke(9, ca)}, "no issuer of this mount has signed it")
	if m.advance(55 * time.Minute); !strings.Contains(alarms(m), "imported CRL") {
		t.Errorf("the alarms are %q", alarms(m))
	}
	if m.add(root.Revoke(2, ca)); !m.issuer("default").Revoked {
		t.Error("the root's CRL does not revoke the intermediate")
	}
	m.rejects("config/ca", fields{"pem_bundle": empty}, "has a newer CRL")
}

func TestWarningOfDeletedIssuer(t *testing.T) {
	t.Parallel()
	m, csr := newCA(t), newCSR(&x509.CertificateRequest{Subject: pkix.Name{CommonName: "a.example.com"}})
	m.issue("sign/web", fields{"csr": csr})
	m.warns(engine.Delete, "issuer/root", new(conclavev1.Nothing), "valid certificates (1)")
}

func TestRotationStages(t *testing.T) {
	t.Parallel()
	const rotation = "issuer/root/rotation"
	m := newCA(t)
	m.From.Remote = netip.MustParseAddr("192.0.2.1")
	expect := func(roots int, issuer string) {
		t.Helper()
		_, leaf := m.issue("issue/web", cn("a.example.com"))
		if got := strings.Count(m.document("trust/roots"), "BEGIN"); got != roots || leaf.Issuer.CommonName != issuer || parse(m.issuer("default").Certificate).Subject.CommonName != issuer {
			t.Fatalf("%d roots and a certificate of %s, want %d and %s", got, leaf.Issuer, roots, issuer)
		}
	}
	m.write("config/issuers", fields{"default_follows_latest_issuer": true})
	m.ok(engine.Patch, "roles/web", fields{"issuer_ref": "root"})
	m.write("roles/fast", fields{"no_store": true, "max_ttl": "2h"})
	m.write(rotation, fields{"common_name": "Typo"})
	m.ok(engine.Delete, rotation, nil)
	expect(1, "Root")

	m.write(rotation, nil)
	m.write(rotation, nil)
	expect(2, "Root")
	m.rejects(rotation+"/retire", fields{"force": true}, "switch to its successor first")
	m.document("crl/pem")
	m.rejects(rotation+"/switch", nil, "such as 192.0.2.1, lack the current trust/crls")
	m.From.Remote = m.From.Remote.Next()
	m.rejects(rotation+"/switch", nil, "such as 192.0.2.1")
	m.From.Remote = m.From.Remote.Prev()
	m.document("trust/crls")
	m.write(rotation+"/switch", nil)
	expect(2, "Root G2")

	m.rejects(rotation+"/retire", nil, "valid certificates (2)")
	m.advance(time.Hour)
	m.rejects(rotation+"/retire", nil, "no_store")
	m.advance(time.Hour)
	m.write(rotation+"/retire", nil)
	expect(1, "Root G2")
	m.rejects("issuer/root/issue/web", cn("a.example.com"), "is retired")
	if m.document("chain") != "" || len(m.issuer("default").CaChain) != 1 {
		t.Error("a chain still leads to the retired root")
	}
}
