package transit_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

func (m *mount) exported(path string) string { return m.read(path)["keys"].(fields)["1"].(string) }

// A mount imports what it has exported to its own wrapping key.
func TestWrappedExportAndImport(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	windows := "\ufeff" + strings.ReplaceAll(m.read("wrapping_key")["public_key"].(string), "\n", "\r\n")
	m.write("keys/destination/import", fields{"type": "rsa-4096", "public_key": windows})
	for _, kind := range []string{"ed25519", "ecdsa-p384", "mldsa-65"} {
		m.write("keys/"+kind, fields{"type": kind, "exportable": true})
		wrapped, name := m.exported("byok-export/destination/"+kind), kind+"-copy"
		m.write("keys/"+name+"/import", fields{"type": kind, "public_key": m.exported("export/public-key/" + kind)})
		m.fails(engine.Write, "sign/"+name, fields{"input": ""}, "only a public key")
		m.write("keys/"+name+"/import_version", fields{"ciphertext": wrapped, "version": 1})
		m.expect(kind, m.write("verify/"+kind, fields{"input": "", "signature": m.write("sign/"+name, fields{"input": ""})["signature"]})["valid"], true)
		m.fails(engine.Write, "keys/"+name+"/rotate", nil, "allow_rotation")
		m.fails(engine.Write, "keys/"+name+"/import", fields{"type": kind, "ciphertext": wrapped}, "already exists")
		for _, wrong := range []fields{{"type": "ecdsa-p256"}, {"type": "mldsa-44"}, {"type": kind, "hash_function": "SHA512"}} {
			wrong["ciphertext"] = wrapped
			m.fails(engine.Write, "keys/wrong/import", wrong, "cannot import the ciphertext")
		}
	}
}

func TestCertificateChain(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.write("keys/k", fields{"type": "ed25519"})
	public, _ := base64.StdEncoding.DecodeString(m.exported("export/public-key/k"))
	other, signer, _ := ed25519.GenerateKey(nil)
	certify := func(key ed25519.PublicKey) string {
		der, err := x509.CreateCertificate(rand.Reader, new(x509.Certificate), new(x509.Certificate), key, signer)
		if err != nil {
			t.Fatal(err)
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	leaf, issuer := certify(public), certify(other)
	m.fails(engine.Write, "keys/k/set-certificate", fields{"certificate_chain": issuer + leaf}, "must start with its leaf")
	m.fails(engine.Write, "keys/k/set-certificate", fields{"certificate_chain": leaf + issuer[:100]}, "PEM format")
	m.write("keys/k/set-certificate", fields{"certificate_chain": "# the chain\r\n" + strings.ReplaceAll(leaf+issuer, "\n", "\r\n")})
	m.expect("the chain", m.exported("export/certificate-chain/k"), leaf+issuer)
}

func FuzzImport(f *testing.F) {
	m, kinds := newMount(f), []string{"ed25519", "ecdsa-p256", "rsa-2048", "mldsa-44", "mlkem768-x25519"}
	for _, kind := range kinds {
		m.write("keys/"+kind, fields{"type": kind})
		f.Add(m.exported("export/public-key/" + kind))
	}
	f.Fuzz(func(t *testing.T, public string) {
		m := newMount(t)
		for _, kind := range kinds {
			if _, err := m.try(engine.Write, "keys/"+kind+"/import", fields{"type": kind, "public_key": public}); err == nil {
				m.read("keys/" + kind)
			}
		}
	})
}
