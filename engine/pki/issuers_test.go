package pki_test

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

type (
	rootBundle = conclavev1.PKIRootBundle
	imported   = conclavev1.PKIImportResult
)

func TestRotationWithCrossSigning(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	next := m.write("root/rotate/internal", fields{"common_name": "Root 2", "organization": "Example", "key_type": "ec", "ttl": "300d"}).(*rootBundle)
	csr := m.write("intermediate/cross-sign", fields{"key_ref": next.KeyId}).(*conclavev1.PKICSR).Csr
	cross, _ := m.issue("issuer/root/sign-intermediate", fields{"csr": csr, "ttl": "100d"})
	crossID := m.write("intermediate/set-signed", fields{"certificate": cross.Certificate}).(*imported).ImportedIssuers[0]
	m.write("root/replace", nil)
	b, leaf := m.issue("issue/web", cn("a.example.com"))
	for _, root := range []string{next.Certificate, m.issuer("root").Certificate} {
		if err := m.verify(b, root); err != nil || leaf.Issuer.CommonName != "Root 2" {
			t.Errorf("issued by %s, under %s: %v", leaf.Issuer, parse(root).Subject, err)
		}
	}
	m.write("revoke", fields{"serial_number": b.SerialNumber})
	if !lists(m.crl("next"), leaf) || !lists(m.crl(crossID), leaf) {
		t.Error("equivalent issuers must share their revocations")
	}
	selfIssued, _ := m.issue("issuer/root/sign-self-issued", fields{"certificate": next.Certificate})
	if b.CaChain = []string{selfIssued.Certificate}; m.verify(b, m.issuer("root").Certificate) != nil {
		t.Error("sign-self-issued does not link the new root to the old one")
	}
}

func TestImport(t *testing.T) {
	t.Parallel()
	from := newMount(t)
	root := from.write("root/generate/exported", fields{"common_name": "Root", "key_type": "ec"}).(*rootBundle)
	from.write("roles/any", fields{"allow_any_name": true, "key_type": "ec", "ttl": "1h"})
	b, leaf := from.issue("issue/any", cn("a"))
	plain := root.Certificate + "\n" + root.GetPrivateKey() + "\n"
	for name, text := range map[string]string{
		"plain": plain, "CRLF and BOM": "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"), "indented": strings.ReplaceAll(plain, "\n", "\n    "),
		"CR":     strings.ReplaceAll(plain, "\n", "\r"),
		"joined": root.GetPrivateKey() + root.Certificate + root.Certificate, "with text": "Bag Attributes\n  friendlyName: ca\n" + toPEM("EC PARAMETERS", []byte{5, 0}) + plain,
	} {
		m := newMount(t)
		if r := m.write("config/ca", fields{"pem_bundle": text}).(*imported); len(r.ImportedIssuers) != 1 || len(r.ImportedKeys) != 1 || m.issuer("default").KeyId == "" {
			t.Errorf("%s: %v", name, r)
		}
	}
	m := newMount(t)
	m.rejects("config/ca", fields{"pem_bundle": plain + root.Certificate[:200]}, "block 3")
	m.rejects("config/ca", fields{"pem_bundle": b.Certificate}, "not a CA")
	m.rejects("config/ca", fields{"pem_bundle": toPEM("ENCRYPTED PRIVATE KEY", []byte{1})}, "encrypted")
	m.rejects("issuers/import/cert", fields{"pem_bundle": plain}, "contains a private key")
	id := m.write("issuers/import/cert", fields{"pem_bundle": root.Certificate}).(*imported).ImportedIssuers[0]
	key := m.write("keys/import", fields{"pem_bundle": root.PrivateKey}).(*conclavev1.PKIKey)
	if _, err := m.do(engine.Delete, "key/"+key.KeyId, nil); err == nil || m.issuer(id).KeyId != key.KeyId {
		t.Error("a key that is imported later must belong to its issuer")
	}
	m.write("revoke", fields{"certificate": b.Certificate})
	m.ok(engine.Delete, "root", nil)
	if m.write("config/ca", fields{"pem_bundle": plain}); !lists(m.crl("default"), leaf) {
		t.Error("deleting and importing an issuer lost its revocations")
	}
}

func alarms(m *mount) string {
	return strings.Join(slices.Collect(engine.Alarms(m.State.Begin())), "\n")
}

func TestIntermediateRenewsItself(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	m.intermediate("upper", "root", fields{"ttl": "5m", "permitted_dns_domains": "example.com"})
	m.intermediate("minute", "upper", fields{"ttl": "1m"})
	m.intermediate("unused", "root", fields{"ttl": "1m"})
	m.ok(engine.Patch, "roles/web", fields{"issuer_ref": "minute", "ttl": "20s", "max_ttl": "40s"})
	root, unused, serials := m.issuer("root").Certificate, m.issuer("unused").Certificate, map[string]bool{}
	var previous *bundle
	for range 300 {
		m.advance(2 * time.Second)
		b, _ := m.issue("issue/web", fields{"common_name": "a.example.com", "ttl": "40s"})
		if err := m.verify(b, root); err != nil || alarms(m) != "" {
			t.Fatalf("%v; alarms: %s", err, alarms(m))
		}
		if previous != nil {
			if previous.CaChain = b.CaChain; m.verify(previous, root) != nil {
				t.Fatal("an earlier certificate is not valid with the new chain")
			}
		}
		previous, serials[b.IssuingCa] = b, true
	}
	if n := len(serials); n < 10 || n > 60 || m.issuer("unused").Certificate != unused || len(parse(m.issuer("upper").Certificate).PermittedDNSDomains) != 1 {
		t.Errorf("%d renewals; or an unused issuer was renewed, or constraints were lost", n)
	}
	m.write("issuer/minute/revoke", nil)
	m.rejects("issue/web", cn("a.example.com"), "is revoked")
	for text := range serials {
		if cert := parse(text); cert.NotAfter.After(m.now) && !lists(m.crl("upper"), cert) {
			t.Error("a certificate from before the last renewal is still valid")
		}
	}
}

func TestAlarmBeforeARoleStopsFitting(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*mount){
		"root": func(*mount) {},
		"renewal off": func(m *mount) {
			m.intermediate("i", "root", fields{"ttl": "365d"})
			m.ok(engine.Patch, "issuer/i", fields{"auto_renew": false})
			m.write("issuer/i", fields{"issuer_name": "i"}) // as Terraform does
			m.write("config/issuers", fields{"default": "i"})
		},
	} {
		m := newCA(t)
		prepare(m)
		m.ok(engine.Patch, "roles/web", fields{"max_ttl": "90d"})
		if m.advance(240 * 24 * time.Hour); alarms(m) != "" {
			t.Errorf("%s: an early alarm: %s", name, alarms(m))
		}
		if m.advance(10 * 24 * time.Hour); !strings.Contains(alarms(m), "the issuer "+m.issuer("default").IssuerName+" expires") {
			t.Errorf("%s: the alarms are %q", name, alarms(m))
		}
		m.issue("issue/web", fields{"common_name": "a.example.com", "ttl": "90d"})
		m.write("root/rotate/internal", fields{"common_name": "Root 2", "key_type": "ec", "ttl": "365d"})
		m.write("root/replace", nil)
		if m.advance(0); alarms(m) != "" {
			t.Errorf("%s: the alarm outlasts the rotation: %s", name, alarms(m))
		}
	}
}

func TestTidy(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	count := func() int { return len(m.ok(engine.List, "certs", nil).(*conclavev1.NameList).Keys) }
	m.issue("issue/web", cn("a.example.com"))
	if m.advance(72 * time.Hour); count() != 2 {
		t.Error("a certificate was removed within the safety buffer")
	}
	if m.advance(time.Hour); count() != 1 {
		t.Error("an expired certificate is still stored")
	}
	m.write("config/auto-tidy", fields{"enabled": false})
	m.intermediate("old", "root", fields{"ttl": "1h"})
	for range 2100 { // more than one batch
		m.write("issue/web", cn("a.example.com"))
	}
	if m.advance(100 * time.Hour); count() != 2102 {
		t.Errorf("%d certificates are left although tidying is off", count())
	}
	m.write("tidy", fields{"tidy_cert_store": true, "tidy_expired_issuers": true, "issuer_safety_buffer": "1h"})
	m.advance(0)
	s := m.ok(engine.Read, "tidy-status", nil).(*conclavev1.PKITidyStatus)
	if _, err := m.do(engine.Read, "issuer/old", nil); err == nil || s.State != "Finished" || s.CertStoreDeletedCount != 2101 || s.CurrentCertStoreCount != 1 {
		t.Errorf("the expired issuer: %v; status: %v", err, s)
	}
}

func TestIssuersBelowARevokedIssuerStop(t *testing.T) {
	t.Parallel()
	for _, revoked := range []string{"root", "upper"} {
		m := newCA(t)
		m.intermediate("upper", "root", fields{"ttl": "30d"})
		m.intermediate("lower", "upper", fields{"ttl": "10h"})
		m.ok(engine.Patch, "roles/web", fields{"issuer_ref": "lower"})
		m.write("root/generate/internal", fields{"common_name": "Other", "issuer_name": "other", "key_type": "ec", "ttl": "365d"})
		csr := m.write("intermediate/cross-sign", fields{"key_ref": m.issuer("upper").KeyId}).(*conclavev1.PKICSR).Csr
		crossSign := func(ttl string) {
			cross, _ := m.issue("issuer/other/sign-intermediate", fields{"csr": csr, "ttl": ttl})
			m.write("intermediate/set-signed", fields{"certificate": cross.Certificate})
		}

		m.write("issuer/"+revoked+"/revoke", nil)
		want := "below the revoked issuer " + revoked
		m.rejects("issue/web", cn("a.example.com"), want)
		m.rejects("issuer/lower/sign-verbatim", fields{"csr": csr, "ttl": "1h"}, want)
		m.rejects("issuer/lower/sign-intermediate", fields{"csr": csr}, want)
		m.crl("lower")

		crossSign("1h")
		b, _ := m.issue("issue/web", cn("a.example.com"))
		if err := m.verify(b, m.issuer("other").Certificate); err != nil {
			t.Errorf("the path through the other root: %v", err)
		}
		m.now = m.now.Add(2 * time.Hour)
		m.rejects("issue/web", cn("a.example.com"), want)
	}
}

// The 72 hours that CRLs need also applied to the certificate and to the list of revocations.
func TestTidyWithAShortSafetyBuffer(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	count := func(path string) int { return len(m.ok(engine.List, path, nil).(*conclavev1.NameList).Keys) }
	leaf := m.ok(engine.Write, "issue/web", cn("a.example.com")).(interface{ GetSerialNumber() string })
	m.write("revoke", fields{"serial_number": leaf.GetSerialNumber()})
	short := fields{"tidy_revoked_certs": true, "safety_buffer": "1s"}
	if m.write("tidy", short); count("certs") != 2 || count("certs/revoked") != 1 {
		t.Fatal("an unexpired certificate was removed")
	}
	m.advance(2 * time.Hour)
	if m.write("tidy", short); count("certs") != 1 || count("certs/revoked") != 0 {
		t.Errorf("%d certificates and %d revocations are left", count("certs"), count("certs/revoked"))
	}
	m.write("crl/rotate", nil)
	if list := must(x509.ParseRevocationList(m.ok(engine.Read, "crl", nil).(*conclavev1.RawResponse).Body)); len(list.RevokedCertificateEntries) != 1 {
		t.Error("the CRL must list a certificate once more after it expires")
	}
}
