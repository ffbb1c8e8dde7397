package transit

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func responseSchema(t schema.Type) schema.Type {
	one := t.Field("result")
	batch := schema.Array("batch_results", t.Field("batch_results").Description, one.Rename("public_key", "publickey"))
	return one.Without("error", "reference").With(batch).As("", "")
}

// encodeResponse writes a single result without a wrapper, as Vault does.
func encodeResponse(m proto.Message) ([]byte, error) {
	out := m.(*conclavev1.TransitResponse)
	if out.Result != nil {
		return appendResult(make([]byte, 0, encodedSize(out.Result)), out.Result, false), nil
	}
	size := 32
	for _, r := range out.BatchResults {
		size += encodedSize(r)
	}
	b := append(make([]byte, 0, size), `{"batch_results":[`...)
	for i, r := range out.BatchResults {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendResult(b, r, true)
	}
	return append(b, "]}"...), nil
}

func encodedSize(r *result) int {
	return 80 + (len(r.Plaintext)+len(r.PublicKey))/3*4 + len(r.Ciphertext) + len(r.Signature) + len(r.Hmac) + len(r.Reference) + len(r.Error)
}

func appendResult(b []byte, r *result, inBatch bool) []byte {
	w := objectWriter{b: append(b, '{')}
	if r.Plaintext != nil {
		w.bytes("plaintext", r.Plaintext)
	}
	w.versioned("ciphertext", r.Ciphertext)
	w.versioned("signature", r.Signature)
	w.versioned("hmac", r.Hmac)
	if r.Valid != nil {
		w.b = strconv.AppendBool(w.name("valid"), *r.Valid)
	}
	if r.KeyVersion != 0 {
		w.b = strconv.AppendUint(w.name("key_version"), uint64(r.KeyVersion), 10)
	}
	switch {
	case len(r.PublicKey) == 0:
	case inBatch:
		w.bytes("publickey", r.PublicKey)
	default:
		w.bytes("public_key", r.PublicKey)
	}
	if r.Error != "" {
		w.text("error", r.Error)
	}
	if inBatch {
		w.text("reference", r.Reference)
	}
	return append(w.b, '}')
}

type objectWriter struct {
	b     []byte
	begun bool
}

func (w *objectWriter) name(name string) []byte {
	if w.begun {
		w.b = append(w.b, ',')
	}
	w.begun = true
	return append(append(append(w.b, '"'), name...), `":`...)
}

func (w *objectWriter) bytes(name string, value []byte) {
	w.b = append(base64.StdEncoding.AppendEncode(append(w.name(name), '"'), value), '"')
}

// versioned writes a result of the function of that name, which needs no escapes.
func (w *objectWriter) versioned(name, value string) {
	if value != "" {
		w.b = append(append(append(w.name(name), '"'), value...), '"')
	}
}

func (w *objectWriter) text(name, value string) {
	quoted := []byte(`""`)
	if value != "" {
		quoted, _ = json.Marshal(value) // a string always encodes
	}
	w.b = append(w.name(name), quoted...)
}

// optional are the fields of a key that are left out while they are empty.
var optional = []string{"parameter_set", "key_size", "disabled", "pending_version", "owner", "environment", "sensitivity"}

var keyShape = engine.Shape{Encode: encodeKey, Response: func(t schema.Type) schema.Type {
	return t.Without("versions").With(
		schema.Map("keys", "The versions from min_decryption_version on. The value is the creation time in Unix seconds for a symmetric key. "+
			"Otherwise it is an object with creation_time, name, public_key and certificate_chain. Absent for an hmac key.", schema.Any("", "")),
		schema.String("kdf", "The key derivation function of a derived key."),
		schema.Integer("convergent_encryption_version", schema.Compatibility),
	)
}}

func encodeKey(m proto.Message) ([]byte, error) {
	k := m.(*conclavev1.TransitKey)
	settings := proto.CloneOf(k)
	settings.Versions = nil
	return engine.Changed(func(fields map[string]any) {
		delete(fields, "versions")
		for _, name := range optional {
			if v := fields[name]; v == "" || v == false || v == json.Number("0") {
				delete(fields, name)
			}
		}
		if !k.ImportedKey {
			delete(fields, "imported_key_allow_rotation")
		}
		if fields["kdf"] = "hkdf_sha256"; !k.Derived {
			delete(fields, "kdf")
			delete(fields, "convergent_encryption")
		}
		if k.ConvergentEncryption {
			fields["convergent_encryption_version"] = -1
		}
		if k.Type != "hmac" {
			fields["keys"] = versionsByNumber(k.Versions)
		}
	}, nil).Encode(settings)
}

func versionsByNumber(versions []*conclavev1.TransitKeyVersion) map[uint32]any {
	all := make(map[uint32]any, len(versions))
	for _, v := range versions {
		if all[v.Version] = v.CreationTime.GetSeconds(); v.Name != "" {
			all[v.Version] = map[string]string{
				"creation_time": v.CreationTime.AsTime().Format(time.RFC3339Nano), "name": v.Name, "public_key": v.PublicKey, "certificate_chain": v.CertificateChain,
			}
		}
	}
	return all
}
