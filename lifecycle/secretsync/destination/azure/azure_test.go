package azure

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	destinationtest.Run(t, Kind, destinationtest.Azure)
}

func TestTakeOverKeepsTagsAndContentType(t *testing.T) {
	t.Parallel()
	server := azuretest.Start(t)
	server.Reliable()
	server.Set("db", "old", func(s *azure.Secret) { s.ContentType, s.Tags = "text/plain", map[string]string{"team": "shop"} })
	s := &store{new(destination.Connection), server.Vault()}
	seen, err := s.Read(t.Context(), "db", "")
	if err == nil {
		_, err = s.Write(t.Context(), destination.Change{Name: "db", Owner: "me", Value: content.Value{Data: []byte("new")}, Seen: seen})
	}
	if got, _ := server.Get("db"); err != nil || got.Value != "new" || got.ContentType != "text/plain" || got.Tags["team"] != "shop" {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestAccount(t *testing.T) {
	t.Parallel()
	settings := destinationtest.Azure(t).Settings
	if v := cloudtest.Real(t, "AZURE_VAULT_URL", "AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"); v != nil {
		settings = &conclavev1.SyncDestination{
			Url:      v["AZURE_VAULT_URL"],
			TenantId: v["AZURE_TENANT_ID"],
			ClientId: v["AZURE_CLIENT_ID"],
			Secret:   v["AZURE_CLIENT_SECRET"],
		}
	}
	destinationtest.RunAccount(t, Kind, settings)
}
