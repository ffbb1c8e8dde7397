package class

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"

	"golang.org/x/crypto/ssh"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Generate returns a new random value in the form of the present one, which has passed Check. Only
// what is secret changes: other fields of an object stay.
func Generate(c conclavev1.Class, present Value, password func() (string, error)) (Value, error) {
	if why := NotGenerable(c, present); why != "" {
		return Value{}, invalid("%s", why)
	}
	return present.rewrite(func(v Value) (Value, error) {
		switch c {
		case conclavev1.Class_CLASS_ENCRYPTION_KEY:
			return v.replace(func() (string, error) { return newKey(present) }, partFields[c]...)
		case conclavev1.Class_CLASS_SSH_KEY:
			return newSSH(v)
		}
		return v.replace(password, partFields[c]...)
	})
}

// NotGenerable says why Generate cannot replace a value, and is empty if it can.
func NotGenerable(c conclavev1.Class, v Value) string {
	switch v = v.plain(); c {
	case conclavev1.Class_CLASS_PASSWORD, conclavev1.Class_CLASS_API_KEY, conclavev1.Class_CLASS_TOKEN, conclavev1.Class_CLASS_ENCRYPTION_KEY:
		return ""
	case conclavev1.Class_CLASS_SSH_KEY:
		if v.Object && v.has("private_key") || !v.Object && bytes.Contains(v.Data, []byte("-----BEGIN")) {
			return ""
		}
		return "the secret is only a public key, so its owner must create the new key pair"
	case conclavev1.Class_CLASS_TLS_CERT:
		return "a new tls-cert must come from its issuer: rotate it with a webhook, or with rotator=pki"
	case conclavev1.Class_CLASS_VARIABLES:
		return NoRotator
	case conclavev1.Class_CLASS_UNSPECIFIED:
		return "the secret has no class: set one, as with 'conclave kv metadata put PATH --class password', or rotate it with a webhook"
	}
	return "a new " + engine.ClassName(c) + " must come from its issuer: rotate it with a webhook"
}

// replace puts a new text in the place of the one that word finds.
func (v Value) replace(generate func() (string, error), names ...string) (Value, error) {
	text, err := generate()
	if err != nil || !v.Object {
		return Value{Data: []byte(text)}, err
	}
	for _, name := range names {
		if v.has(name) {
			return v.with(map[string]string{name: text})
		}
	}
	return Value{}, invalid("the secret has none of the fields that its class requires")
}

func (v Value) with(fields map[string]string) (Value, error) {
	patch, err := json.Marshal(fields)
	return Value{Object: true, Data: object.Merge(v.Data, patch)}, err
}

// newKey makes a key of the size and in the spelling of the present one.
func newKey(present Value) (string, error) {
	old, _ := present.plain().word("key")
	if isKeySize(len(old)) && !isKeyText(old) {
		if present.Object {
			return "", invalid("a string cannot hold random key bytes: store the key in hex or base64")
		}
		return string(random(len(old))), nil
	}
	spellings := []struct {
		decode func(string) ([]byte, error)
		encode func([]byte) string
	}{
		{hex.DecodeString, hex.EncodeToString},
		{base64.StdEncoding.DecodeString, base64.StdEncoding.EncodeToString},
		{base64.RawStdEncoding.DecodeString, base64.RawStdEncoding.EncodeToString},
		{base64.URLEncoding.DecodeString, base64.URLEncoding.EncodeToString},
		{base64.RawURLEncoding.DecodeString, base64.RawURLEncoding.EncodeToString},
	}
	for _, s := range spellings {
		if raw, err := s.decode(string(old)); err == nil && isKeySize(len(raw)) {
			return s.encode(random(len(raw))), nil
		}
	}
	return "", invalid("only keys of 16, 24, 32 or 64 bytes (raw, hex or base64) can be generated: rotate other keys with a webhook")
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// newSSH makes an Ed25519 key. Servers that know the former one have to be given its public half.
func newSSH(present Value) (Value, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return Value{}, err
	}
	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		return Value{}, err
	}
	text := pem.EncodeToMemory(block)
	if !present.Object {
		return Value{Data: text}, nil
	}
	half, err := ssh.NewPublicKey(public)
	if err != nil {
		return Value{}, err
	}
	return present.with(map[string]string{"private_key": string(text), "public_key": string(ssh.MarshalAuthorizedKey(half))})
}
