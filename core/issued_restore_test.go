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
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func revokeIssued(s *scenario.Stage, c *x509.Certificate) {
	s.Helper()
	s.Op(engine.Write, "pki/revoke", `{"serial_number": "`+pki.Serial(c.SerialNumber)+`"}`)
}

// presents makes a login, or else a request without a token, with a certificate of the issuer leaf.
func presents(s *scenario.Stage, c, issuer *x509.Certificate, login bool) error {
	r := s.Request(engine.Read, "secret/data/k", new(conclavev1.GetRequest))
	if login {
		r = s.Request(engine.Write, "auth/cert/login", new(conclavev1.CertLoginRequest))
	}
	r.Certificate, r.Chain = c, []*x509.Certificate{issuer}
	_, err := s.Do(r)
	return err
}

// trust lets the certificates of a CA read secret/k.
func trust(s *scenario.Stage, ca string) {
	s.Op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	s.Policy("reader", `path "secret/*" { capabilities = ["read"] }`)
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "v"))
	s.Op(engine.Write, "auth/cert/certs/app", fmt.Sprintf(`{"certificate": %q, "token_policies": "reader"}`, ca))
}

func leafIssuer(s *scenario.Stage) *x509.Certificate {
	return scenario.CertificateIn(s, s.Op(engine.Read, "pki/issuer/leaf", "").Text("certificate"))
}

func TestRevocationAppliesToLoginsImmediately(t *testing.T) {
	t.Parallel()
	for _, namespace := range []string{"", "team"} {
		s := scenario.New(t, pki.Engine()).Unseal()
		ca := s
		if namespace != "" {
			ca = s.NewNamespace(namespace)
		}
		root := ca.MountPKI()
		trust(s, root)
		a, b, issuer := ca.IssueAs("", "issue/web", "a"), ca.IssueAs("", "issue/web", "b"), leafIssuer(ca)
		want := func(when string, c *x509.Certificate, valid bool) {
			t.Helper()
			for _, login := range []bool{true, false} {
				if err := presents(s, c, issuer, login); valid && err != nil || !valid && !fault.Is(err, fault.Unauthenticated) {
					t.Errorf("namespace %q, %s, login %t: %v", namespace, when, login, err)
				}
			}
		}
		want("before", a, true)

		// A mount without the key has no say.
		stranger := s.NewNamespace("stranger")
		stranger.Op(engine.Write, "sys/mounts/pki", `{"type": "pki"}`)
		stranger.Op(engine.Write, "pki/issuers/import/cert", fmt.Sprintf(`{"pem_bundle": %q}`, pemOf(issuer)))
		stranger.Op(engine.Write, "pki/revoke", fmt.Sprintf(`{"certificate": %q}`, pemOf(a)))
		want("revoked by a stranger", a, true)

		revokeIssued(ca, a)
		want("revoked", a, false)
		want("another one", b, true)
		ca.Op(engine.Write, "pki/issuer/leaf/revoke", "{}")
		want("its issuer is revoked", b, false)
	}
}

func pemOf(c *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
}

func warningsOf(s *scenario.Stage, path, input string) string {
	s.Helper()
	results, _, err := s.Core.Do(s.Context(), s.Request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input)}))
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return strings.Join(results[0].Warnings, "\n")
}

func TestRolesThatLeadToLoginsGetAWarning(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	root := s.MountPKI()
	s.Op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	for _, c := range []struct {
		names string
		warns bool
	}{{`"allowed_common_names": "admin.example.org"`, false}, {`"allowed_dns_sans": "db-*"`, true}, {`"allowed_common_names": "admin.example.com"`, true}} {
		got := warningsOf(s, "auth/cert/certs/admin", fmt.Sprintf(`{"certificate": %q, "allowed_common_names": "", "allowed_dns_sans": ""}`, root))
		if !strings.Contains(got, "pki/roles/api, pki/roles/fast, pki/roles/web") {
			t.Errorf("an auth role for all names: %q", got)
		}
		if got := warningsOf(s, "auth/cert/certs/admin", "{"+c.names+"}"); strings.Contains(got, "pki/roles/web") != c.warns {
			t.Errorf("%s: %q", c.names, got)
		}
	}
	for role, warns := range map[string]bool{
		`"allow_any_name": true`: true,

		`"allowed_domains": "example.com", "allow_subdomains": true`:                       true,
		`"allowed_domains": "example.com", "allow_subdomains": true, "client_flag": false`: false,
		`"allowed_domains": "web.example.com", "allow_subdomains": true`:                   false,
	} {
		if got := warningsOf(s, "pki/roles/new", "{"+role+"}"); strings.Contains(got, "auth/cert/certs/admin") != warns {
			t.Errorf("%s: %q", role, got)
		}
	}
}

func replayRevocations(s *scenario.Stage, in *conclavev1.ReplayRevocationsRequest) *conclavev1.ReplayRevocationsResponse {
	s.Helper()
	return s.Must(engine.Write, "sys/revocations/replay/pki", in).(*conclavev1.ReplayRevocationsResponse)
}

func wantHeld(s *scenario.Stage, held bool) {
	s.Helper()
	_, err := s.FetchCRL("pki/crl")
	mounts := s.Must(engine.Read, "sys/revocations", new(conclavev1.HeldMountsRequest)).(*conclavev1.HeldMounts).Mounts
	if fault.Is(err, fault.Precondition) != held || !held && err != nil || (len(mounts) == 1) != held {
		s.Fatalf("the hold should be %t: the CRL has the error %v, and the held mounts are %v", held, err, mounts)
	}
}

func TestLostRevocationsHoldTheLists(t *testing.T) {
	t.Parallel()
	old := scenario.NewIncidentWithPKI(t)
	trust(old.Stage, old.Op(engine.Read, "pki/issuer/root", "").Text("certificate"))
	a, b, issuer := old.IssueAs("", "issue/web", "a"), old.IssueAs("", "issue/web", "b"), leafIssuer(old.Stage)
	file := old.Snapshot()
	later, unstored := old.IssueAs("", "issue/web", "later"), old.IssueAs("", "issue/fast", "unstored")
	revokeIssued(old.Stage, a)
	old.Finish(old.Activate(scenario.Statement("name=later.example.com name=unstored.example.com", order.Revoke)))
	var lists [][]byte
	for _, path := range []string{"pki/issuer/leaf/crl/der", "pki/issuer/root/crl/pem"} {
		list, err := old.FetchCRL(path)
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
		release func(*scenario.Stage)
		want    string
	}{
		"audit log": {func(s *scenario.Stage) {
			if out := replayRevocations(s, &conclavev1.ReplayRevocationsRequest{Revocations: lines}); out.Added != 3 || !out.Held {
				s.Errorf("a partial replay: %v", out)
			}
			replayRevocations(s, &conclavev1.ReplayRevocationsRequest{Complete: true})
		}, all},
		"lists": {func(s *scenario.Stage) {
			if out := replayRevocations(s, &conclavev1.ReplayRevocationsRequest{Lists: lists[:1], Complete: true}); !out.Held || fmt.Sprint(out.Uncovered) != "[root]" {
				s.Errorf("without the list of one issuer: %v", out)
			}
			forged := slices.Clone(lists[0])
			forged[len(forged)-1]++
			if _, err := s.Do(s.Request(engine.Write, "sys/revocations/replay/pki", &conclavev1.ReplayRevocationsRequest{Lists: [][]byte{forged}})); !fault.Is(err, fault.Invalid) {
				s.Errorf("a list with a wrong signature: %v", err)
			}
			replayRevocations(s, &conclavev1.ReplayRevocationsRequest{Lists: lists, Complete: true})
		}, all},
		"acceptance": {func(s *scenario.Stage) { s.Op(engine.Write, "sys/revocations/accept/pki", `{"reason": "a test"}`) }, ""},
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			s := scenario.NewWithID(t, "second", pki.Engine()).Unseal()
			s.MustRestore(&snapshot.Request{Shares: old.Init.Shares}, file)
			s.Op(engine.Write, "sys/hold/confirm", "")
			wantHeld(s, true)
			if err := presents(s, b, issuer, true); !fault.Is(err, fault.Precondition) {
				t.Errorf("a login during the hold: %v", err)
			}
			c.release(s)
			wantHeld(s, false)
			if got := s.OnCRL(a, b, later, unstored); got != c.want {
				t.Errorf("the CRL lists %q, want %q", got, c.want)
			}
			if err := presents(s, b, issuer, true); err != nil {
				t.Errorf("a login after the hold: %v", err)
			}
		})
	}
}

func TestRestoreIntoTheLiveClusterKeepsRevocations(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	s.MountPKI()
	a := s.IssueAs("", "issue/web", "a")
	file := s.Snapshot()
	revokeIssued(s, a)
	s.MustRestore(new(snapshot.Request), file)
	if wantHeld(s, false); s.OnCRL(a) != "a" {
		t.Error("the restore has removed a revocation")
	}
	s.Op(engine.Delete, "sys/mounts/pki", "")
	s.MustRestore(new(snapshot.Request), file)
	wantHeld(s, true)
}
