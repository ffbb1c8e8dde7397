package core_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func (s *stage) revokeIssued(c *x509.Certificate) {
	s.Helper()
	s.op(engine.Write, "pki/revoke", `{"serial_number": "`+pki.Serial(c.SerialNumber)+`"}`)
}

// presents makes a login, or else a request without a token, with a certificate of the issuer leaf.
func (s *stage) presents(c, issuer *x509.Certificate, login bool) error {
	r := s.request(engine.Read, "secret/data/k", new(conclavev1.GetRequest))
	if login {
		r = s.request(engine.Write, "auth/cert/login", new(conclavev1.CertLoginRequest))
	}
	r.Certificate, r.Chain = c, []*x509.Certificate{issuer}
	_, err := s.do(r)
	return err
}

// trust lets the certificates of a CA read secret/k.
func (s *stage) trust(ca string) {
	s.op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	s.policy("reader", `path "secret/*" { capabilities = ["read"] }`)
	s.must(engine.Write, "secret/data/k", put("k", "v"))
	s.op(engine.Write, "auth/cert/certs/app", fmt.Sprintf(`{"certificate": %q, "token_policies": "reader"}`, ca))
}

func (s *stage) leafIssuer() *x509.Certificate {
	return certificateIn(s, s.op(engine.Read, "pki/issuer/leaf", "").text("certificate"))
}

func TestRevocationAppliesToLoginsImmediately(t *testing.T) {
	t.Parallel()
	for _, namespace := range []string{"", "team"} {
		s := setUp(t, pki.Engine()).unseal()
		ca := s
		if namespace != "" {
			ca = s.tenant(namespace)
		}
		root := ca.mountPKI()
		s.trust(root)
		a, b, issuer := ca.issueAs("", "issue/web", "a"), ca.issueAs("", "issue/web", "b"), ca.leafIssuer()
		want := func(when string, c *x509.Certificate, valid bool) {
			t.Helper()
			for _, login := range []bool{true, false} {
				if err := s.presents(c, issuer, login); valid && err != nil || !valid && !fault.Is(err, fault.Unauthenticated) {
					t.Errorf("namespace %q, %s, login %t: %v", namespace, when, login, err)
				}
			}
		}
		want("before", a, true)

		// A mount without the key has no say.
		stranger := s.tenant("stranger")
		stranger.op(engine.Write, "sys/mounts/pki", `{"type": "pki"}`)
		stranger.op(engine.Write, "pki/issuers/import/cert", fmt.Sprintf(`{"pem_bundle": %q}`, pemOf(issuer)))
		stranger.op(engine.Write, "pki/revoke", fmt.Sprintf(`{"certificate": %q}`, pemOf(a)))
		want("revoked by a stranger", a, true)

		ca.revokeIssued(a)
		want("revoked", a, false)
		want("another one", b, true)
		ca.op(engine.Write, "pki/issuer/leaf/revoke", "{}")
		want("its issuer is revoked", b, false)
	}
}

func pemOf(c *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
}

func (s *stage) warningsOf(path, input string) string {
	s.Helper()
	results, _, err := s.core.Do(s.Context(), s.request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input)}))
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return strings.Join(results[0].Warnings, "\n")
}

func TestRolesThatLeadToLoginsGetAWarning(t *testing.T) {
	t.Parallel()
	s := setUp(t, pki.Engine()).unseal()
	root := s.mountPKI()
	s.op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	for _, c := range []struct {
		names string
		warns bool
	}{{`"allowed_common_names": "admin.example.org"`, false}, {`"allowed_dns_sans": "db-*"`, true}, {`"allowed_common_names": "admin.example.com"`, true}} {
		got := s.warningsOf("auth/cert/certs/admin", fmt.Sprintf(`{"certificate": %q, "allowed_common_names": "", "allowed_dns_sans": ""}`, root))
		if !strings.Contains(got, "pki/roles/api, pki/roles/fast, pki/roles/web") {
			t.Errorf("an auth role for all names: %q", got)
		}
		if got := s.warningsOf("auth/cert/certs/admin", "{"+c.names+"}"); strings.Contains(got, "pki/roles/web") != c.warns {
			t.Errorf("%s: %q", c.names, got)
		}
	}
	for role, warns := range map[string]bool{
		`"allow_any_name": true`: true,

		`"allowed_domains": "example.com", "allow_subdomains": true`:                       true,
		`"allowed_domains": "example.com", "allow_subdomains": true, "client_flag": false`: false,
		`"allowed_domains": "web.example.com", "allow_subdomains": true`:                   false,
	} {
		if got := s.warningsOf("pki/roles/new", "{"+role+"}"); strings.Contains(got, "auth/cert/certs/admin") != warns {
			t.Errorf("%s: %q", role, got)
		}
	}
}

func (s *stage) replayRevocations(in *conclavev1.ReplayRevocationsRequest) *conclavev1.ReplayRevocationsResponse {
	s.Helper()
	return s.must(engine.Write, "sys/revocations/replay/pki", in).(*conclavev1.ReplayRevocationsResponse)
}

func (s *stage) wantHeld(held bool) {
	s.Helper()
	_, err := s.fetch("pki/crl")
	mounts := s.must(engine.Read, "sys/revocations", new(conclavev1.HeldMountsRequest)).(*conclavev1.HeldMounts).Mounts
	if fault.Is(err, fault.Precondition) != held || !held && err != nil || (len(mounts) == 1) != held {
		s.Fatalf("the hold should be %t: the CRL has the error %v, and the held mounts are %v", held, err, mounts)
	}
}

func TestLostRevocationsHoldTheLists(t *testing.T) {
	t.Parallel()
	old := setUpIssuing(t)
	old.trust(old.op(engine.Read, "pki/issuer/root", "").text("certificate"))
	a, b, issuer := old.issueAs("", "issue/web", "a"), old.issueAs("", "issue/web", "b"), old.leafIssuer()
	file := old.archive()
	later, unstored := old.issueAs("", "issue/web", "later"), old.issueAs("", "issue/fast", "unstored")
	old.revokeIssued(a)
	old.finish(old.give(statement("name=later.example.com name=unstored.example.com", order.Revoke)))
	var lists [][]byte
	for _, path := range []string{"pki/issuer/leaf/crl/der", "pki/issuer/root/crl/pem"} {
		list, err := old.fetch(path)
		if lists = append(lists, list); err != nil {
			t.Fatal(err)
		}
	}
	var lines []string
	if err := old.AuditLog.Recent(1<<30, func(r *audit.Record) {
		lines = append(lines, slices.Collect(strings.Lines(r.Field(engine.FactRevoked)))...)
	}); err != nil {
		t.Fatal(err)
	}
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}

	const all = "a later unstored"
	for how, c := range map[string]struct {
		release func(*stage)
		want    string
	}{
		"audit log": {func(s *stage) {
			if out := s.replayRevocations(&conclavev1.ReplayRevocationsRequest{Revocations: lines}); out.Added != 3 || !out.Held {
				s.Errorf("a partial replay: %v", out)
			}
			s.replayRevocations(&conclavev1.ReplayRevocationsRequest{Complete: true})
		}, all},
		"lists": {func(s *stage) {
			if out := s.replayRevocations(&conclavev1.ReplayRevocationsRequest{Lists: lists[:1], Complete: true}); !out.Held || fmt.Sprint(out.Uncovered) != "[root]" {
				s.Errorf("without the list of one issuer: %v", out)
			}
			forged := slices.Clone(lists[0])
			forged[len(forged)-1]++
			if _, err := s.do(s.request(engine.Write, "sys/revocations/replay/pki", &conclavev1.ReplayRevocationsRequest{Lists: [][]byte{forged}})); !fault.Is(err, fault.Invalid) {
				s.Errorf("a list with a wrong signature: %v", err)
			}
			s.replayRevocations(&conclavev1.ReplayRevocationsRequest{Lists: lists, Complete: true})
		}, all},
		"acceptance": {func(s *stage) { s.op(engine.Write, "sys/revocations/accept/pki", `{"reason": "a test"}`) }, ""},
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			s := setUpCluster(t, "second", pki.Engine()).unseal()
			s.mustRestore(&snapshot.Request{Shares: old.init.Shares}, file)
			s.op(engine.Write, "sys/hold/confirm", "")
			s.wantHeld(true)
			if err := s.presents(b, issuer, true); !fault.Is(err, fault.Precondition) {
				t.Errorf("a login during the hold: %v", err)
			}
			c.release(s)
			s.wantHeld(false)
			if got := s.onCRL(a, b, later, unstored); got != c.want {
				t.Errorf("the CRL lists %q, want %q", got, c.want)
			}
			if err := s.presents(b, issuer, true); err != nil {
				t.Errorf("a login after the hold: %v", err)
			}
		})
	}
}

func TestRestoreIntoTheLiveClusterKeepsRevocations(t *testing.T) {
	t.Parallel()
	s := setUp(t, pki.Engine()).unseal()
	s.mountPKI()
	a := s.issueAs("", "issue/web", "a")
	file := s.archive()
	s.revokeIssued(a)
	s.mustRestore(new(snapshot.Request), file)
	if s.wantHeld(false); s.onCRL(a) != "a" {
		t.Error("the restore has removed a revocation")
	}
	s.op(engine.Delete, "sys/mounts/pki", "")
	s.mustRestore(new(snapshot.Request), file)
	s.wantHeld(true)
}
