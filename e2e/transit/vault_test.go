//go:build accept && linux

package transit

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// vaultKeys are the settings of each kind of key that Vault's free edition has.
func vaultKeys() (all []fields) {
	for _, kind := range []string{"aes128-gcm96", "aes256-gcm96", "chacha20-poly1305"} {
		all = append(all, fields{"type": kind}, fields{"type": kind, "derived": true}, fields{"type": kind, "derived": true, "convergent_encryption": true})
	}
	all = append(all, fields{"type": "ed25519", "derived": true}, fields{"type": "hmac", "key_size": 48})
	kinds := []string{"ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048", "rsa-3072", "rsa-4096"}
	for _, kind := range kinds[:testsize.Rounds(7, 5)] { // the larger RSA keys take seconds
		all = append(all, fields{"type": kind})
	}
	return all
}

func TestKeysMoveBetweenVaultAndConclave(t *testing.T) {
	t.Parallel()
	vault, conclave := startVault(t), startConclave(t)
	for i, settings := range vaultKeys() {
		for _, pair := range [][2]*server{{vault, conclave}, {conclave, vault}} {
			from, to := pair[0], pair[1]
			name := fmt.Sprintf("%s-%d-from-%s", settings["type"], i, from.name)
			t.Run(name, func(t *testing.T) {
				settings["exportable"], settings["allow_plaintext_backup"] = true, true
				from.post(t, "keys/"+name, settings)
				from.post(t, "keys/"+name+"/rotate", nil)
				from.post(t, "keys/"+name+"/rotate", nil)
				from.post(t, "keys/"+name+"/config", fields{"min_decryption_version": 2}) // version 1 is only in Vault's archive
				to.post(t, "restore", from.get(t, "backup/"+name))
				for _, s := range pair {
					s.post(t, "keys/"+name+"/config", fields{"min_decryption_version": 1})
				}
				compareKeys(t, name, from, to)
				for version := 1; version <= 3; version++ {
					exchange(t, name, version, from, to)
					exchange(t, name, version, to, from)
				}
			})
		}
	}
}

func compareKeys(t *testing.T, name string, a, b *server) {
	for _, path := range []string{"keys/%s?context=YQ==", "export/hmac-key/%s", "export/encryption-key/%s", "export/signing-key/%s", "export/public-key/%s"} {
		var seen [2]fields
		for i, s := range []*server{a, b} {
			r, _ := s.Try(t.Context(), "GET", "transit/"+fmt.Sprintf(path, name), nil) // both may lack this kind of export
			seen[i] = r.Fields()
			maps.DeleteFunc(seen[i], func(field string, _ any) bool { return field == "backup_info" || field == "restore_info" })
			versions, _ := seen[i]["keys"].(fields)
			for _, v := range versions {
				if details, ok := v.(fields); ok {
					delete(details, "hybrid_public_key")
					delete(details, "creation_time") // Vault shows it in the local time zone
				}
			}
		}
		if seen[0] == nil && strings.Contains(path, "hmac") || !cmp.Equal(seen[0], seen[1]) {
			t.Errorf("%s differs between %s and %s:\n%s", path, a.name, b.name, cmp.Diff(seen[0], seen[1]))
		}
	}
}

// exchange has one side decrypt and verify what the other makes.
func exchange(t *testing.T, name string, version int, maker, taker *server) {
	key, text, context := maker.get(t, "keys/"+name), b64("some text"), b64("a context")
	mac := fields{"input": text, "key_version": version}
	if made, again := maker.post(t, "hmac/"+name+"/sha3-256", mac), taker.post(t, "hmac/"+name+"/sha3-256", mac); made["hmac"] != again["hmac"] {
		t.Errorf("the HMACs are %v and %v", made, again)
	}
	for _, associated := range []string{"", b64("a row")} {
		if key["supports_encryption"] != true || associated != "" && key["supports_signing"] == true {
			continue
		}
		in := fields{"plaintext": text, "context": context, "key_version": version, "associated_data": associated}
		sealed := maker.post(t, "encrypt/"+name, in)["ciphertext"]
		if opened := taker.post(t, "decrypt/"+name, fields{"ciphertext": sealed, "context": context, "associated_data": associated}); opened["plaintext"] != text {
			t.Errorf("%s decrypts %v to %v", taker.name, sealed, opened)
		}
		if again := taker.post(t, "encrypt/"+name, in)["ciphertext"]; (again == sealed) != (key["convergent_encryption"] == true && associated == "") {
			t.Errorf("the ciphertexts are %v and %v", sealed, again)
		}
	}
	if key["supports_signing"] != true {
		return
	}
	for _, in := range []fields{
		{}, {"marshaling_algorithm": "jws", "hash_algorithm": "sha2-512"}, {"signature_algorithm": "pkcs1v15", "hash_algorithm": "sha1"}, {"salt_length": "hash"},
	} {
		if key["type"] == "ed25519" {
			delete(in, "hash_algorithm")
		}
		in["input"], in["context"], in["key_version"] = text, context, version
		signature := maker.post(t, "sign/"+name, in)["signature"]
		delete(in, "key_version")
		if in["signature"] = signature; taker.post(t, "verify/"+name, in)["valid"] != true {
			t.Errorf("%s rejects %v", taker.name, in)
		}
	}
}

func TestImportFromVault(t *testing.T) {
	t.Parallel()
	vault, conclave := startVault(t), startConclave(t)
	for _, name := range []string{"orders", "taken"} {
		vault.post(t, "keys/"+name, fields{"exportable": true, "allow_plaintext_backup": true})
	}
	vault.post(t, "keys/locked", nil)
	vault.post(t, "config/keys", fields{"disable_upsert": true})
	conclave.post(t, "keys/taken", fields{"exportable": true})
	to := conclave.cluster.Client()
	for round, copied := range []int{1, 0, 1} {
		if round == 2 {
			vault.post(t, "keys/orders/rotate", nil)
		}
		report, err := vaultimport.Run(t.Context(), &vaultimport.Source{Address: vault.URL, Token: vault.Token, HTTP: new(http.Client)}, to, vaultimport.Options{Mounts: []string{"transit"}})
		if err != nil {
			t.Fatal(err)
		}
		left := fmt.Sprint(report.Left)
		if report.Copied["keys"] != copied || len(report.Left) != 2 || !strings.Contains(left, "locked the key cannot be read") || !strings.Contains(left, "taken the cluster has a different key") {
			t.Errorf("import %d: %+v", round+1, report)
		}
		exchange(t, "orders", 0, vault, conclave)
	}
	if conclave.get(t, "config/keys")["disable_upsert"] != true {
		t.Error("disable_upsert is not imported")
	}
}
