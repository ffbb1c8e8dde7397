package vaultsnapshot

import (
	"encoding/base32"
	"encoding/json"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func (c *Contents) readIdentity(m *Mount) {
	system, buckets := directory{m.data.loader, "sys/"}, m.data.sub("packer/buckets/")
	for _, name := range buckets.names() {
		bucket := message(buckets.expanded(name))
		buckets.require(name, bucket.valid())
		for item := range bucket.repeated(2) {
			id, entity := string(item.field(1)), item.field(2).field(2)
			buckets.require(name, entity.valid() && string(entity.field(2)) == id)
			c.entities[id] = true
			for enrollment := range entity.repeated(10) {
				c.readEnrollment(system, string(enrollment.field(1)), id, enrollment.field(2).field(2))
			}
		}
	}
	// Vault keeps the seed of a destroyed enrollment. Only the entity says which seeds are valid.
	system.account(Obsolete, "mfa/totpkeys/*")
	c.readSigningKeys(m.data.sub("oidc_tokens/"))
}

func (c *Contents) readEnrollment(system directory, method, entity string, settings message) {
	name := "mfa/totpkeys/" + method + "/" + entity
	if !system.has(name) || !system.has("login-mfa/method/"+method) {
		return
	}
	var stored struct{ Key string }
	system.take(name, &stored)
	seed, err := base32.StdEncoding.WithPadding(base32.NoPadding).DecodeString(strings.TrimRight(stored.Key, "="))
	algorithm := otpAlgorithm(settings.integer(3))
	system.require(name, err == nil && algorithm != "")
	c.add(&conclavev1.ImportItem{Key: "identity/mfa/method/totp/" + method + "/entity/" + entity, Enrollment: &conclavev1.ImportEnrollment{
		MethodId: method, EntityId: entity, Secret: seed, Algorithm: algorithm, PeriodSeconds: uint64(settings.integer(2)), Digits: settings.integer(4),
	}})
}

// readSigningKeys reads the keys that Vault publishes for its roles, which include the default key.
func (c *Contents) readSigningKeys(d directory) {
	used, roles, keys := map[string]bool{}, d.sub("roles/"), d.sub("named_keys/")
	for _, name := range roles.names() {
		var role struct{ Key string }
		roles.read(name, &role)
		used[role.Key], used["default"] = true, true
	}
	for _, name := range keys.names() {
		var k struct {
			Current  *json.RawMessage `json:"signing_key"`
			Next     *json.RawMessage `json:"next_signing_key"`
			Rotation time.Time        `json:"next_rotation"`
			Valid    time.Duration    `json:"verification_ttl"`
			Ring     []struct {
				ID    string    `json:"key_id"`
				Until time.Time `json:"expire_at"`
			} `json:"key_ring"`
		}
		if keys.take(name, &k); !used[name] || k.Current == nil {
			keys.mark(Obsolete, name)
			continue
		}
		key := &conclavev1.ImportSigningKey{Name: name, Current: &conclavev1.ImportKeyVersion{Jwk: string(*k.Current)}, NextRotation: unix(k.Rotation)}
		if k.Next != nil {
			key.Next = &conclavev1.ImportKeyVersion{Jwk: string(*k.Next)}
		}
		for _, version := range k.Ring {
			// After a change of the algorithm, Vault publishes the former versions without an
			// expiration.
			if version.Until.IsZero() && !strings.Contains(key.Current.Jwk+key.Next.GetJwk(), version.ID) && d.has("public_keys/"+version.ID) {
				version.Until = k.Rotation.Add(k.Valid)
			}
			if version.Until.After(d.now) {
				var public json.RawMessage
				d.take("public_keys/"+version.ID, &public)
				key.Retired = append(key.Retired, &conclavev1.ImportKeyVersion{Jwk: string(public), Until: version.Until.Unix()})
			}
		}
		c.add(&conclavev1.ImportItem{Key: "identity/oidc/key/" + name, SigningKey: key})
	}
}
