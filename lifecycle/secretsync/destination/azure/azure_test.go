package azure

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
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
