//go:build accept && linux

package vaultimport

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/crypto/ssh"
)

const greeting = "aGVsbG8=" // Base64

func transitKeys(t *testing.T, s *raftSource) stages {
	s.post(t, "sys/mounts/transit", fields{"type": "transit"})
	plain, derived := fields{"plaintext": greeting}, fields{"plaintext": greeting, "context": greeting}
	encrypt := func(t *testing.T, key string) fields {
		return fields{"ciphertext": s.post(t, "transit/encrypt/"+key, plain)["ciphertext"]}
	}
	s.post(t, "transit/keys/convergent", fields{"derived": true, "convergent_encryption": true, "auto_rotate_period": "24h"})
	convergent, deleted, replaced := s.post(t, "transit/encrypt/convergent", derived), encrypt(t, "deleted"), encrypt(t, "replaced")
	signatures := map[string]any{}
	for _, kind := range []string{"ecdsa-p256", "ed25519", "rsa-2048"} {
		s.post(t, "transit/keys/"+kind, fields{"type": kind})
		signatures[kind] = s.post(t, "transit/sign/"+kind, fields{"input": greeting})["signature"]
	}
	versions := []fields{encrypt(t, "orders")}
	var replacement fields
	return stages{
		held: func(t *testing.T, node *server) {
			equal(t, node.post(t, "transit/decrypt/orders", versions[0]), plain, "plaintext")
			node.rejects(t, "POST", "transit/keys/orders/rotate", nil)
		},
		change: func(t *testing.T) {
			for range 2 {
				s.post(t, "transit/keys/orders/rotate", nil)
				versions = append(versions, encrypt(t, "orders"))
			}
			s.post(t, "transit/keys/orders/config", fields{"min_decryption_version": 3, "min_encryption_version": 3})
			s.post(t, "transit/keys/orders/trim", fields{"min_available_version": 2})
			for _, key := range []string{"transit/keys/deleted", "transit/keys/replaced"} {
				s.post(t, key+"/config", fields{"deletion_allowed": true})
				s.must(t, "DELETE", key, nil)
			}
			replacement = encrypt(t, "replaced")
		},
		after: func(t *testing.T) {
			equal(t, s.post(t, "transit/encrypt/convergent", derived), convergent, "ciphertext")
			for kind, signature := range signatures {
				equal(t, s.post(t, "transit/verify/"+kind, fields{"input": greeting, "signature": signature}), fields{"valid": true}, "valid")
			}
			s.post(t, "transit/decrypt/orders", versions[2])
			s.rejects(t, "POST", "transit/decrypt/orders", versions[1])
			s.rejects(t, "POST", "transit/keys/orders/config", fields{"min_decryption_version": 1})
			s.post(t, "transit/keys/orders/config", fields{"min_decryption_version": 2})
			s.post(t, "transit/decrypt/orders", versions[1])
			s.post(t, "transit/decrypt/replaced", replacement)
			s.rejects(t, "POST", "transit/decrypt/replaced", replaced)
			s.rejects(t, "POST", "transit/decrypt/deleted", deleted)
			s.rejects(t, "GET", "transit/export/encryption-key/orders", nil)
		},
	}
}

func certificateOf(t *testing.T, response fields) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode([]byte(response["certificate"].(string)))
	certificate, err := x509.ParseCertificate(block.Bytes)
	noError(t, err)
	return certificate
}

func certificates(t *testing.T, s *raftSource) stages {
	s.post(t, "sys/mounts/root", fields{"type": "pki"})
	s.post(t, "sys/mounts/pki", fields{"type": "pki"})
	s.post(t, "root/root/generate/internal", fields{"common_name": "Root", "key_type": "ec", "ttl": "700h", "issuer_name": "main"})
	retired := s.post(t, "root/root/generate/internal", fields{"common_name": "Retired", "key_type": "ec", "issuer_name": "retired", "key_name": "retired"})
	s.must(t, "POST", "root/issuer/retired", fields{"issuer_name": "retired", "usage": "crl-signing"})
	csr := s.post(t, "pki/intermediate/generate/internal", fields{"common_name": "Issuing", "key_type": "ec"})["csr"]
	signed := s.post(t, "root/root/sign-intermediate", fields{"csr": csr, "use_csr_values": true, "format": "pem_bundle", "ttl": "600h"})
	s.post(t, "pki/intermediate/set-signed", fields{"certificate": signed["certificate"]})
	issuer, name := s.get(t, "pki/issuer/default"), fields{"common_name": "web.example.com"}
	s.post(t, "pki/roles/web", fields{"allow_any_name": true, "key_type": "ec", "ttl": "1h", "issuer_ref": issuer["issuer_id"]})
	kept, revoked := s.post(t, "pki/issue/web", name), s.post(t, "pki/issue/web", name)
	crl := func(t *testing.T) *x509.RevocationList {
		list, err := x509.ParseRevocationList(s.body(t, "GET", "pki/crl"))
		noError(t, err)
		noError(t, list.CheckSignatureFrom(certificateOf(t, issuer)))
		return list
	}
	var revocation fields
	var old *x509.RevocationList
	return stages{
		held: func(t *testing.T, node *server) {
			node.rejects(t, "POST", "pki/issue/web", name)
			equal(t, node.get(t, "root/issuer/retired"), s.get(t, "root/issuer/retired"), "usage")
		},
		change: func(t *testing.T) {
			revocation = s.post(t, "pki/revoke", fields{"serial_number": revoked["serial_number"]})
			issuer = s.post(t, "pki/issuer/default", fields{"issuer_name": "issuing", "leaf_not_after_behavior": "truncate"})
			s.must(t, "DELETE", "root/issuer/retired", nil)
			s.must(t, "DELETE", "root/key/retired", nil)
			old = crl(t)
		},
		after: func(t *testing.T) {
			equal(t, s.get(t, "pki/issuer/default"), issuer, "issuer_id", "issuer_name", "key_id", "ca_chain", "leaf_not_after_behavior")
			noError(t, certificateOf(t, s.post(t, "pki/issue/web", name)).CheckSignatureFrom(certificateOf(t, issuer)))
			equal(t, s.get(t, "pki/cert/"+revoked["serial_number"].(string)), revocation, "revocation_time")
			list, want := crl(t), old.RevokedCertificateEntries[0]
			if got := list.RevokedCertificateEntries; len(got) != 1 || got[0].SerialNumber.Cmp(want.SerialNumber) != 0 || list.Number.Cmp(old.Number) <= 0 {
				t.Errorf("CRL %v has %v; Vault's CRL %v had %v", list.Number, got, old.Number, want)
			}
			s.post(t, "pki/revoke", fields{"serial_number": kept["serial_number"]})
			if len(crl(t).RevokedCertificateEntries) != 2 {
				t.Error("the CRL lacks an imported certificate that was revoked here")
			}
			s.rejects(t, "GET", "root/issuer/"+retired["issuer_id"].(string), nil)
			s.rejects(t, "GET", "root/key/"+retired["key_id"].(string), nil)
		},
	}
}

func sshCA(t *testing.T, s *raftSource) stages {
	s.post(t, "sys/mounts/ssh", fields{"type": "ssh"})
	ca := s.post(t, "ssh/config/ca", fields{"key_type": "ed25519"})["public_key"]
	s.post(t, "ssh/roles/people", fields{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ann", "default_user": "ann", "ttl": "1h"})
	request := fields{"key_type": "ed25519"}
	return stages{
		held: func(t *testing.T, node *server) { node.rejects(t, "POST", "ssh/issue/people", request) },
		change: func(t *testing.T) {
			s.must(t, "DELETE", "ssh/config/ca", nil)
			ca = s.post(t, "ssh/config/ca", fields{"key_type": "ed25519"})["public_key"]
		},
		after: func(t *testing.T) {
			signed, _, _, _, err := ssh.ParseAuthorizedKey([]byte(s.post(t, "ssh/issue/people", request)["signed_key"].(string)))
			noError(t, err)
			if signer := ssh.MarshalAuthorizedKey(signed.(*ssh.Certificate).SignatureKey); string(signer) != ca {
				t.Errorf("%s signs, want %s", signer, ca)
			}
		},
	}
}

func totpKeys(t *testing.T, s *raftSource) stages {
	s.post(t, "sys/mounts/totp", fields{"type": "totp"})
	settings := fields{"generate": true, "issuer": "company", "account_name": "ann", "algorithm": "SHA512", "period": "1h", "qr_size": 0}
	s.post(t, "totp/keys/kept", settings)
	s.post(t, "totp/keys/deleted", settings)
	var code fields
	return stages{
		change: func(t *testing.T) {
			s.must(t, "DELETE", "totp/keys/deleted", nil)
			s.post(t, "totp/keys/kept", settings)
			code = s.get(t, "totp/code/kept")
		},
		after: func(t *testing.T) {
			equal(t, s.post(t, "totp/code/kept", code), fields{"valid": true}, "valid")
			s.rejects(t, "GET", "totp/code/deleted", nil)
		},
	}
}

func signingKeys(t *testing.T, s *raftSource) stages {
	s.post(t, "identity/oidc/config", fields{"issuer": "https://vault.example.com"})
	s.post(t, "identity/oidc/key/services", fields{"algorithm": "ES256", "allowed_client_ids": "*"})
	s.post(t, "identity/oidc/role/billing", fields{"key": "services", "ttl": "1h"})
	s.post(t, "auth/approle/role/billing", fields{"token_policies": "app"})
	service := s.as(t, approleLogin, s.secretID(t, "billing", nil))
	issue := func(t *testing.T) string { return service.get(t, "identity/oidc/token/billing")["token"].(string) }
	published := func(t *testing.T) (keys jose.JSONWebKeySet) {
		noError(t, json.Unmarshal(s.body(t, "GET", "identity/oidc/.well-known/keys"), &keys))
		return keys
	}
	verified := func(t *testing.T, token string, keys jose.JSONWebKeySet) (claims fields) {
		parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{jose.ES256})
		noError(t, err)
		noError(t, parsed.Claims(keys, &claims))
		return claims
	}
	old := issue(t)
	var cached jose.JSONWebKeySet
	return stages{
		change: func(t *testing.T) {
			s.post(t, "identity/oidc/key/services/rotate", nil)
			cached = published(t)
		},
		after: func(t *testing.T) {
			equal(t, verified(t, issue(t), cached), verified(t, old, published(t)), "iss", "sub", "aud")
		},
	}
}

func deletedVersions(t *testing.T, s *raftSource) stages {
	value := fields{"data": fields{"a": "b"}}
	for range 3 {
		s.post(t, "secret/data/history", value)
	}
	s.post(t, "secret/delete/history", fields{"versions": []int{1, 2}})
	return stages{
		change: func(t *testing.T) { s.post(t, "secret/destroy/history", fields{"versions": []int{2}}) },
		after: func(t *testing.T) {
			s.rejects(t, "GET", "secret/data/history?version=1", nil)
			s.post(t, "secret/undelete/history", fields{"versions": []int{1}})
			equal(t, s.get(t, "secret/data/history?version=1"), value, "data")
			equal(t, s.get(t, "secret/metadata/history")["versions"].(fields)["2"].(fields), fields{"destroyed": true}, "destroyed")
		},
	}
}
