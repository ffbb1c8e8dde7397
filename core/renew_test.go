package core_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Renewals of certificates went around core's journal.
func TestRenewalIsOnRecord(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	made := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	key := scenario.CSR(t)
	joined := s.Must(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: "n2", CertificateRequest: key, PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
		Format: member.NewestFormat,
	}).(*conclavev1.JoinResponse)
	if _, err := s.Core.Renew(t.Context(), "n2", joined.Incarnation, &peerv1.RenewRequest{CertificateRequest: key}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Core.Renew(t.Context(), "n2", joined.Incarnation, &peerv1.RenewRequest{CertificateRequest: scenario.CSR(t)}); !fault.Is(err, fault.Denied) {
		t.Errorf("a certificate for another key: %v", err)
	}
	var got []string
	_, err = audit.Read(s.AuditDir, func(r *audit.Record) error {
		if r.Path == "sys/renew/n2" {
			got = append(got, r.Kind.String()+" "+r.Identity.Name+" "+r.Decision)
		}
		return nil
	})
	want := []string{"request n2 allowed", "response n2 allowed", "request n2 denied", "response n2 denied"}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}
