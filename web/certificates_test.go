package web_test

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
)

// The pages looked only at the revocation of a certificate itself.
func TestCertificatesBelowARevokedCA(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	s.MountPKI()
	s.IssueAs("", "issue/web", "shop")
	v := visitStage(t, &s.Stage)
	before := v.get("certificates").hides("Revoked")
	s.Op(engine.Write, "pki/issuer/root/revoke", "")
	before.follow("shop.example.com").shows("A CA in its chain is revoked")
	if after := v.get("certificates").hides("shop.example.com"); !strings.Contains(after.source, ">Revoked<") {
		t.Error("the intermediate is not shown as revoked")
	}
}
