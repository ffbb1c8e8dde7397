//go:build accept && linux

package transit

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	kwp "github.com/tink-crypto/tink-go/v2/kwp/subtle"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type hexBytes []byte

func (h *hexBytes) UnmarshalText(text []byte) (err error) {
	*h, err = hex.AppendDecode([]byte{}, text)
	return err
}

type vector struct {
	ID                                          int `json:"tcId"`
	Result                                      string
	Key, IV, AAD, Msg, CT, Tag, Sig, Label, Ctx hexBytes
}

type group struct {
	Tests                         []vector
	SHA, MgfSHA                   string
	SLen                          int
	PublicKeyDer, PrivateKeyPkcs8 hexBytes
	PublicKey                     json.RawMessage
}

// judge runs vectors through the API, with keys that it imports.
type judge struct {
	*server
	*testing.T
	wrapping *rsa.PublicKey
	// names has the imported keys by their type and material.
	names map[string]string
}

// errSkipped is for a vector that the API cannot express, such as one with a nonce of another size.
var errSkipped = errors.New("skipped")

var errWrong = errors.New("the result is another")

func (j *judge) importKey(kind string, input fields) (string, error) {
	id := fmt.Sprint(kind, input)
	if j.names[id] != "" {
		return j.names[id], nil
	}
	name := strings.ToLower(rand.Text())
	if key, ok := input["key"].(hexBytes); ok {
		ephemeral := []byte(rand.Text() + "123456")
		wrapper, _ := kwp.NewKWP(ephemeral)
		wrapped, err := wrapper.Wrap(key)
		if err != nil {
			j.Fatal(err)
		}
		input = fields{"ciphertext": j.wrap(ephemeral, wrapped)}
	}
	input["type"], input["exportable"] = kind, true
	if _, err := j.Try(j.Context(), "POST", "transit/keys/"+name+"/import", input); err != nil {
		return "", err
	}
	j.names[id] = name
	return name, nil
}

func (j *judge) wrap(ephemeral, wrapped []byte) []byte {
	head, err := rsa.EncryptOAEP(sha256.New(), rand.Reader, j.wrapping, ephemeral, nil)
	if err != nil {
		j.Fatal(err)
	}
	return append(head, wrapped...)
}

// expect returns nil if an operation with an imported key returns a value.
func (j *judge) expect(kind string, key fields, operation string, input fields, field string, want any) error {
	name, err := j.importKey(kind, key)
	if err != nil {
		return err
	}
	var out fields
	_, err = j.Try(j.Context(), "POST", "transit/"+operation+"/"+name, input, &out)
	if err == nil && out[field] != want {
		return errWrong
	}
	return err
}

func v1(parts ...[]byte) string { return "vault:v1:" + b64(string(slices.Concat(parts...))) }

func hashName(sha string) string {
	return strings.NewReplacer("SHA-1", "sha1", "SHA-", "sha2-", "SHA3-", "sha3-").Replace(sha)
}

type check func(j *judge, g *group, v *vector) error

func aead(kinds map[int]string, nonce int) check {
	return func(j *judge, _ *group, v *vector) error {
		if kinds[len(v.Key)] == "" || len(v.IV) != nonce {
			return errSkipped
		}
		input := fields{"ciphertext": v1(v.IV, v.CT, v.Tag), "associated_data": []byte(v.AAD)}
		return j.expect(kinds[len(v.Key)], fields{"key": v.Key}, "decrypt", input, "plaintext", b64(string(v.Msg)))
	}
}

func keyWrap(j *judge, _ *group, v *vector) error {
	kind := "hmac"
	if len(v.Msg) == 16 {
		kind = "aes128-gcm96"
	}
	if v.Result == "valid" && (len(v.Key) == 24 || len(v.Msg) != 16 && (len(v.Msg) < 32 || len(v.Msg) > 512)) {
		return errSkipped // no type of key has this size
	}
	name, err := j.importKey(kind, fields{"ciphertext": j.wrap(v.Key, v.CT)})
	if err != nil || v.Result == "invalid" {
		return err
	}
	if j.get(j.T, "export/"+map[bool]string{true: "hmac-key/", false: "encryption-key/"}[kind == "hmac"]+name)["keys"].(fields)["1"] != b64(string(v.Msg)) {
		return errWrong
	}
	return nil
}

func oaep(kind string) check {
	return func(j *judge, g *group, v *vector) error {
		if len(v.Label) > 0 {
			return errSkipped
		}
		return j.expect(kind, fields{"key": g.PrivateKeyPkcs8}, "decrypt", fields{"ciphertext": v1(v.CT)}, "plaintext", b64(string(v.Msg)))
	}
}

func signature(kind string, options fields) check {
	return func(j *judge, g *group, v *vector) error {
		input := fields{"input": []byte(v.Msg), "signature": v1(v.Sig), "signature_context": []byte(v.Ctx), "hash_algorithm": hashName(g.SHA), "salt_length": fmt.Sprint(g.SLen)}
		for name, value := range options {
			input[name] = value
		}
		if options["marshaling_algorithm"] == "jws" {
			input["signature"] = "vault:v1:" + base64.RawURLEncoding.EncodeToString(v.Sig)
		}
		public := string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: g.PublicKeyDer}))
		if raw := hexBytes(nil); strings.HasPrefix(kind, "mldsa") && json.Unmarshal(g.PublicKey, &raw) == nil {
			public = b64(string(raw))
		}
		return j.expect(kind, fields{"public_key": public}, "verify", input, "valid", true)
	}
}

func mac(hash string, size int) check {
	return func(j *judge, _ *group, v *vector) error {
		if len(v.Key) < 32 || len(v.Tag) != size {
			return errSkipped
		}
		return j.expect("hmac", fields{"key": v.Key}, "verify", fields{"input": []byte(v.Msg), "hmac": v1(v.Tag), "algorithm": hash}, "valid", true)
	}
}

var jws = fields{"marshaling_algorithm": "jws"}

var vectorFiles = map[string]check{
	"aes_gcm":                         aead(map[int]string{16: "aes128-gcm96", 32: "aes256-gcm96"}, 12),
	"chacha20_poly1305":               aead(map[int]string{32: "chacha20-poly1305"}, 12),
	"xchacha20_poly1305":              aead(map[int]string{32: "xchacha20-poly1305"}, 24),
	"aes_kwp":                         keyWrap,
	"rsa_oaep_2048_sha256_mgf1sha256": oaep("rsa-2048"), "rsa_oaep_3072_sha256_mgf1sha256": oaep("rsa-3072"), "rsa_oaep_4096_sha256_mgf1sha256": oaep("rsa-4096"),
	"rsa_pss_2048_sha256_mgf1_32": signature("rsa-2048", nil), "rsa_pss_3072_sha256_mgf1_32": signature("rsa-3072", nil), "rsa_pss_4096_sha512_mgf1_64": signature("rsa-4096", nil),
	"rsa_signature_2048_sha256": signature("rsa-2048", fields{"signature_algorithm": "pkcs1v15"}),
	"ecdsa_secp256r1_sha256":    signature("ecdsa-p256", nil), "ecdsa_secp256r1_sha256_p1363": signature("ecdsa-p256", jws),
	"ecdsa_secp384r1_sha384": signature("ecdsa-p384", nil), "ecdsa_secp521r1_sha512_p1363": signature("ecdsa-p521", jws),
	"ed25519":     signature("ed25519", nil),
	"hmac_sha256": mac("sha2-256", 32), "hmac_sha512": mac("sha2-512", 64), "hmac_sha3_256": mac("sha3-256", 32),
	"mldsa_44_verify": signature("mldsa-44", nil), "mldsa_65_verify": signature("mldsa-65", nil), "mldsa_87_verify": signature("mldsa-87", nil),
}

func TestWycheproof(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it downloads the vectors")
	download := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", "github.com/c2sp/wycheproof")
	download.Dir = "vectors"
	var module struct{ Dir string }
	if out, err := download.Output(); err != nil || json.Unmarshal(out, &module) != nil {
		t.Fatalf("cannot download the vectors: %v\n%s", err, out)
	}
	j := &judge{server: startConclave(t), T: t, names: map[string]string{}}
	block, _ := pem.Decode([]byte(j.get(t, "wrapping_key")["public_key"].(string)))
	public, err := x509.ParsePKIXPublicKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	j.wrapping = public.(*rsa.PublicKey)
	judged, skipped := 0, 0
	for name, run := range vectorFiles {
		var file struct{ TestGroups []group }
		text, err := os.ReadFile(filepath.Join(module.Dir, "testvectors_v1", name+"_test.json"))
		if err = errors.Join(err, json.Unmarshal(text, &file)); err != nil {
			t.Fatal(name, err)
		}
		counts := map[string]int{}
		for _, g := range file.TestGroups {
			for _, v := range g.Tests {
				err := run(j, &g, &v)
				if err == errSkipped {
					counts["skipped"]++
					skipped++
					continue
				}
				rejected := err == errWrong || errors.Is(err, harness.StatusError(400))
				if err != nil && !rejected || v.Result == "valid" && rejected || v.Result == "invalid" && !rejected {
					t.Errorf("%s, vector %d is %s: %v", name, v.ID, v.Result, err)
				}
				counts[v.Result]++
				judged++
			}
		}
		if t.Log(name, counts); counts["valid"] == 0 || counts["invalid"] == 0 {
			t.Errorf("%s has no valid or no invalid vector that the API can express", name)
		}
	}
	harness.Report(t, "no wrong verdict", "%d vectors judged; %d skipped for sizes of keys, nonces or tags, or for OAEP labels, that the API does not have", judged, skipped)
}
