package gcpckms_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"
	"github.com/conclave-secrets/conclave/internal/cloud/google/googletest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/gcpckms"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func start(t *testing.T) (*googletest.Server, gcpckms.Seal) {
	t.Parallel()
	google := googletest.Start(t)
	return google, gcpckms.Seal{
		Project: googletest.Project, Region: googletest.Region, KeyRing: googletest.KeyRing, CryptoKey: "k", Endpoint: google.URL,
		CredentialsFile: sealtest.File(t, google.Key), MetadataHost: path.Base(google.URL),
	}
}

func federation(t *testing.T, address, subject string) string {
	return sealtest.File(t, fmt.Sprintf(`{"type": "external_account", "audience": "pool", "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
		"token_url": "%s/v1/token", "credential_source": {"file": %q}}`, address, sealtest.File(t, subject)))
}

func TestConformance(t *testing.T) {
	google, working := start(t)
	other, denied, unavailable := working, working, working
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }))
	defer page.Close()
	other.CryptoKey, denied.CredentialsFile, unavailable.Endpoint = "other", federation(t, google.URL, "wrong"), page.URL
	if v := cloudtest.Real(t, "GOOGLE_PROJECT", "GOOGLE_REGION", "GOOGLE_KEY_RING", "GOOGLE_KEY", "GOOGLE_CREDENTIALS_FILE"); v != nil {
		working = gcpckms.Seal{
			Project: v["GOOGLE_PROJECT"], Region: v["GOOGLE_REGION"], KeyRing: v["GOOGLE_KEY_RING"], CryptoKey: v["GOOGLE_KEY"], CredentialsFile: v["GOOGLE_CREDENTIALS_FILE"],
		}
	}
	sealtest.Run(t, sealtest.Subject{Working: working, OtherKey: other, Denied: denied, Unavailable: unavailable})
}

func TestVersionsOfTheKey(t *testing.T) {
	google, s := start(t)
	old, err := seal.NewSeed(t.Context(), s, sealtest.Binding)
	if err != nil {
		t.Fatal(err)
	}
	google.Primary.Store(2)
	if current, err := seal.NewSeed(t.Context(), s, sealtest.Binding); err != nil || current.Version != "2" || current.Key != old.Key {
		t.Fatalf("after a rotation: %v", err)
	}
	if err := old.Verify(t.Context(), s); err != nil {
		t.Errorf("the old version does not decrypt: %v", err)
	}
	google.Disabled.Store(1)
	if err := old.Verify(t.Context(), s); !fault.Is(err, fault.Denied) {
		t.Errorf("a disabled version: %v", err)
	}
}

func TestCredentials(t *testing.T) {
	google, s := start(t)
	for _, s.CredentialsFile = range []string{"", federation(t, google.URL, google.Subject)} {
		if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); err != nil {
			t.Errorf("%q: %v", s.CredentialsFile, err)
		}
	}
	// An unusable file must not select the identity of the machine.
	for _, content := range []string{"", "hunter2", `{"type": "authorized_user"}`, `{"type": "service_account", "private_key": "hunter2"}`} {
		s.CredentialsFile = sealtest.File(t, content)
		if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); !fault.Is(err, fault.Denied) || strings.Contains(fault.Detail(err), "hunter2") {
			t.Errorf("%s: %v", content, err)
		}
	}
}
