package vaultsnapshot

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// readWrapped adds the response in the cubbyhole of a wrapping token, and returns the token's rule.
func (s *tokenStore) readWrapped(t *token) Rule {
	d := s.cubbyholeOf(t)
	if !d.has("response") {
		return Obsolete
	}
	var stored struct{ Response string }
	var info struct {
		Path string `json:"creation_path"`
	}
	var response struct {
		Data json.RawMessage
		Auth *struct {
			Accessor          string
			Metadata          map[string]string
			Renewable, Orphan bool
			Token             string   `json:"client_token"`
			Type              string   `json:"token_type"`
			Policies          []string `json:"token_policies"`
			IdentityPolicies  []string `json:"identity_policies"`
			TTL               uint64   `json:"lease_duration"`
			Entity            string   `json:"entity_id"`
			Uses              uint32   `json:"num_uses"`
		}
	}
	if d.read("response", &stored); d.has("wrapinfo") {
		d.read("wrapinfo", &info)
	}
	d.require("response", json.Unmarshal([]byte(stored.Response), &response) == nil)
	digest := sha256.Sum256([]byte(t.ID))
	wrapped := &conclavev1.ImportWrapped{Digest: digest[:], Path: cmp.Or(info.Path, t.Path), Created: t.Created, TtlSeconds: seconds(t.TTL)}
	switch a := response.Auth; {
	case a == nil:
		wrapped.Data = response.Data
	case slices.Contains(a.Policies, "root"):
		return RootToken
	default:
		wrapped.Login = &conclavev1.LoginResponse{
			Token: a.Token, Accessor: a.Accessor, Policies: a.Policies, IdentityPolicies: a.IdentityPolicies, TtlSeconds: a.TTL,
			Renewable: a.Renewable, EntityId: a.Entity, Metadata: a.Metadata, Orphan: a.Orphan, Type: a.Type, NumUses: a.Uses,
		}
	}
	s.add(&conclavev1.ImportItem{Key: "sys/wrapping/" + t.Accessor, Wrapped: wrapped})
	return Imported
}
