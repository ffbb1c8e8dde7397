package azurekeyvault_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/azurekeyvault"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func start(t *testing.T) (_ *azuretest.Server, _ azurekeyvault.Seal, version string) {
	t.Parallel()
	azure := azuretest.Start(t)
	return azure, azurekeyvault.Seal{
		VaultURL: azure.URL + "/", KeyName: "k", TLS: cloud.TLSFiles{CA: azure.CAFile}, Authority: azure.URL, Metadata: azure.Metadata,
		TenantID: azuretest.Tenant, ClientID: azuretest.ClientID, ClientSecretFile: sealtest.File(t, azure.Credential, "\r\n"),
	}, azure.Rotate(t, "k")
}

func TestConformance(t *testing.T) {
	_, working, _ := start(t)
	denied, unverified := working, working
	denied.ClientSecretFile, unverified.TLS.CA = sealtest.File(t, "wrong"), ""
	if v := cloudtest.Real(t, "AZURE_VAULT_URL", "AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_KEY"); v != nil {
		working = azurekeyvault.Seal{
			VaultURL: v["AZURE_VAULT_URL"], KeyName: v["AZURE_KEY"], TenantID: v["AZURE_TENANT_ID"], ClientID: v["AZURE_CLIENT_ID"],
			ClientSecretFile: sealtest.File(t, v["AZURE_CLIENT_SECRET"]),
		}
	}
	sealtest.Run(t, sealtest.Subject{Working: working, Denied: denied, Unavailable: unverified})
}

func TestVersionsOfTheKey(t *testing.T) {
	azure, s, first := start(t)
	old, err := seal.NewSeed(t.Context(), s, sealtest.Binding)
	if err != nil {
		t.Fatal(err)
	}
	second := azure.Rotate(t, "k")
	if current, err := seal.NewSeed(t.Context(), s, sealtest.Binding); err != nil || current.Version != second || current.Key != old.Key {
		t.Fatalf("after a rotation: %v", err)
	}
	if err := old.Verify(t.Context(), s); err != nil {
		t.Errorf("the old version does not decrypt: %v", err)
	}
	azure.Disable("k", first)
	if err := old.Verify(t.Context(), s); !fault.Is(err, fault.Denied) {
		t.Errorf("a disabled version: %v", err)
	}
	old.Version = "../../secrets/x" // it comes from a file
	if err := old.Verify(t.Context(), s); err != seal.ErrWrongKey {
		t.Errorf("a version with a path: %v", err)
	}
}

func TestIdentities(t *testing.T) {
	azure, s, _ := start(t)
	env := map[string]string{
		"AZURE_AUTHORITY_HOST": azure.URL + "/", "AZURE_TENANT_ID": azuretest.Tenant, "AZURE_CLIENT_ID": azuretest.ClientID,
		"AZURE_FEDERATED_TOKEN_FILE": sealtest.File(t, azure.Credential),
	}
	s.Authority, s.TenantID, s.ClientID, s.ClientSecretFile, s.Getenv = "", "", "", "", func(name string) string { return env[name] }
	for _, s.Identity = range azurekeyvault.Identities {
		if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); err != nil {
			t.Errorf("%s: %v", s.Identity, err)
		}
	}
}
