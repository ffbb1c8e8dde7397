package scenarios_test

import (
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// certified logs in with a certificate alone.
func certified(w *scenario.Workload, pair *testca.Pair) (entity string, err error) {
	r := w.Request(engine.Write, "auth/cert/login", new(conclavev1.CertLoginRequest))
	r.Certificate, r.Remote = pair.Certificate, "10.0.0.1:1"
	out, err := w.Do(r)
	if err != nil {
		return "", err
	}
	return out.(*conclavev1.LoginResponse).EntityId, nil
}

// The holder of a certificate without a common name was known by the certificate itself, so a
// disabled service came back as somebody new with its next one.
func TestDisabledServiceRenewsItsCertificate(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	pair := w.CA.Issue(x509.Certificate{DNSNames: []string{"billing.example"}})
	first, err := certified(w, pair)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if renewed, err := certified(w, pair.Again()); err != nil || renewed != first {
		t.Errorf("with its next certificate the service is %s instead of %s, %v", renewed, first, err)
	}
	w.Op(engine.Write, "identity/entity/id/"+first, `{"disabled": true}`)
	if _, err := certified(w, pair.Again()); !fault.Is(err, fault.Denied) {
		t.Errorf("the disabled service logs in: %v", err)
	}
}

// Who was known by a certificate itself in format 1 keeps the entity.
func TestEntityOfACertificateIsKept(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	pair := w.CA.Issue(x509.Certificate{DNSNames: []string{"billing.example"}})
	sum := sha256.Sum256(pair.Certificate.Raw)
	id := w.Op(engine.Write, "identity/entity", `{"name": "billing"}`).Text("id")
	w.Op(engine.Write, "identity/entity-alias", fmt.Sprintf(`{"name": "sha256:%x", "canonical_id": %q, "mount_accessor": %q}`, sum, id, w.Stage.MethodAccessor("cert")))
	for _, shown := range []*testca.Pair{pair, pair.Again()} {
		if got, err := certified(w, shown); err != nil || got != id {
			t.Errorf("the entity is %s instead of %s, %v", got, id, err)
		}
	}
}

// An operator has disabled who had a stolen certificate, and its owner has a new one with the same
// names.
func TestStolenCertificateStaysOut(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	stolen := w.CA.Issue(x509.Certificate{DNSNames: []string{"billing.example"}})
	sum := sha256.Sum256(stolen.Certificate.Raw)
	id := w.Op(engine.Write, "identity/entity", `{"name": "stolen", "disabled": true}`).Text("id")
	w.Op(engine.Write, "identity/entity-alias", fmt.Sprintf(`{"name": "sha256:%x", "canonical_id": %q, "mount_accessor": %q}`, sum, id, w.Stage.MethodAccessor("cert")))
	if _, err := certified(w, stolen.Again()); err != nil {
		t.Error(fault.Detail(err))
	}
	if _, err := certified(w, stolen); !fault.Is(err, fault.Denied) {
		t.Errorf("the stolen certificate logs in: %v", err)
	}
}
