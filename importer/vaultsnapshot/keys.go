package vaultsnapshot

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"
)

// Key is a key that an ordinary request imports.
type Key struct {
	// Request is the body of that request.
	Request map[string]any
	// Shown has fields that Vault's API returns for the key unless it has changed since.
	Shown map[string]any
	// Created is when the latest version of a transit key was created, in Unix time.
	Created int64
}

// readTransit joins each key and its archive to a backup. Their numbers exceed a float, so they
// stay encoded.
func (c *Contents) readTransit(m *Mount) {
	for _, name := range m.data.sub("policy/").names() {
		if strings.HasPrefix(name, "import/") {
			continue
		}
		var policy map[string]json.RawMessage
		var archive json.RawMessage
		m.data.take("policy/"+name, &policy)
		m.data.take("archive/"+name, &archive)
		delete(policy, "backup_info")                                                         // each backup changes it
		backup, _ := json.Marshal(map[string]any{"policy": policy, "archived_keys": archive}) // both were JSON
		key := &Key{Request: map[string]any{"backup": backup}, Shown: map[string]any{}}
		for _, field := range []string{"latest_version", "min_decryption_version", "min_encryption_version", "min_available_version", "deletion_allowed", "exportable", "allow_plaintext_backup"} {
			if value := policy[field]; value != nil {
				key.Shown[field] = value
			}
		}
		var period time.Duration
		_ = json.Unmarshal(policy["auto_rotate_period"], &period) // an old key has none
		key.Shown["auto_rotate_period"] = seconds(period)
		var versions map[string]struct {
			Created int64 `json:"creation_time"`
		}
		m.data.require("policy/"+name, json.Unmarshal(policy["keys"], &versions) == nil)
		key.Created = versions[string(policy["latest_version"])].Created
		m.Keys[m.Path+"/keys/"+name] = key
	}
}

func (c *Contents) readTOTP(m *Mount) {
	type stored struct {
		Key, Issuer                     string
		Account                         string `json:"account_name"`
		Period, Algorithm, Digits, Skew uint32
	}
	for name, k := range takeAll[stored](m.data.sub("key/")) {
		m.data.require("key/"+name, k.Key != "" && otpAlgorithm(k.Algorithm) != "")
		shown := map[string]any{"issuer": k.Issuer, "account_name": k.Account, "period": k.Period, "algorithm": otpAlgorithm(k.Algorithm), "digits": k.Digits}
		request := maps.Clone(shown)
		request["key"], request["skew"] = k.Key, k.Skew
		m.Keys[m.Path+"/keys/"+name] = &Key{Request: request, Shown: shown}
	}
}

func otpAlgorithm(number uint32) string {
	return map[uint32]string{0: "SHA1", 1: "SHA256", 2: "SHA512"}[number]
}

func (c *Contents) readSSH(m *Mount) {
	if !m.data.has("config/ca_private_key") {
		if m.data.has("config/ca_bundle") {
			m.data.fail(unsupported(fmt.Sprintf("a single CA bundle in %q", m.Path), "sign a key there with Vault 2.0, and save a new snapshot"))
		}
		return
	}
	var private, public struct{ Key string }
	m.data.take("config/ca_private_key", &private)
	m.data.take("config/ca_public_key", &public)
	m.Keys[m.Path+"/config/ca"] = &Key{
		Request: map[string]any{"private_key": private.Key, "public_key": public.Key},
		Shown:   map[string]any{"public_key": public.Key},
	}
}
