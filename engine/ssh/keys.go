package ssh

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const (
	minRSABits, defaultRSABits, maxRSABits = 2048, 4096, 8192
	// maxKeyText fits a certificate with the most principals and options.
	maxKeyText = 128 << 10
)

var curves = map[uint32]elliptic.Curve{256: elliptic.P256(), 384: elliptic.P384(), 521: elliptic.P521()}

// generateRSA is replaced in tests, which cannot wait for so many keys.
var generateRSA = func(bits int) (*rsa.PrivateKey, error) { return rsa.GenerateKey(rand.Reader, bits) }

// generateKey takes Vault's and OpenSSH's names of key types.
func generateKey(ctx context.Context, call *engine.Call, keyType string, bits uint32) (crypto.Signer, error) {
	if size, named := map[string]uint32{ssh.KeyAlgoECDSA256: 256, ssh.KeyAlgoECDSA384: 384, ssh.KeyAlgoECDSA521: 521}[keyType]; named {
		keyType, bits = "ec", size
	}
	switch keyType {
	case "ed25519", ssh.KeyAlgoED25519:
		return ed25519.NewKeyFromSeed(call.RandomBytes(ed25519.SeedSize)), nil
	case "ec":
		curve := curves[cmp.Or(bits, 256)]
		if curve == nil {
			return nil, invalid("key_bits must be 256, 384 or 521 for ec")
		}
		return ecdsa.GenerateKey(curve, call.Rand())
	case "", "rsa", ssh.KeyAlgoRSA:
		if bits = cmp.Or(bits, defaultRSABits); !slices.Contains([]uint32{minRSABits, 3072, defaultRSABits, maxRSABits}, bits) {
			return nil, invalid("key_bits must be 2048, 3072, 4096 or 8192 for rsa")
		}
		return engine.Compute(ctx, call, "rsa key", func() (crypto.Signer, error) { return generateRSA(int(bits)) })
	}
	return nil, invalid("key_type must be rsa, ec or ed25519")
}

// encodePrivateKey uses the formats that Vault returns. OpenSSH reads all of them.
func encodePrivateKey(key crypto.Signer) (string, error) {
	var err error
	block := new(pem.Block)
	switch key := key.(type) {
	case *rsa.PrivateKey:
		block.Type, block.Bytes = "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key)
	case *ecdsa.PrivateKey:
		block.Type = "EC PRIVATE KEY"
		block.Bytes, err = x509.MarshalECPrivateKey(key)
	default:
		block, err = ssh.MarshalPrivateKey(key, "")
	}
	if err != nil {
		return "", fault.Wrap(err, fault.Internal, "cannot encode the key")
	}
	return string(pem.EncodeToMemory(block)), nil
}

// trim removes what editors put around a key.
func trim(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

func parsePrivateKey(text string) (crypto.Signer, error) {
	if len(text) > maxKeyText || strings.Count(text, "PRIVATE KEY-----") > 2 {
		return nil, invalid("private_key must contain only one key")
	}
	blocks, _ := pemtext.Blocks([]byte(text)) // a damaged key is reported as a missing one
	block := new(pem.Block)
	if i := slices.IndexFunc(blocks, pemtext.IsPrivateKey); i >= 0 { // openssl ecparam writes the curve first
		block = blocks[i]
	}
	parsed, err := ssh.ParseRawPrivateKey(pem.EncodeToMemory(block))
	if errors.As(err, new(*ssh.PassphraseMissingError)) || pemtext.IsEncrypted(block) {
		return nil, invalid("private_key has a passphrase; remove it from a copy with 'ssh-keygen -p -f FILE'")
	}
	if pointer, ok := parsed.(*ed25519.PrivateKey); ok {
		parsed = *pointer
	}
	key, ok := parsed.(crypto.Signer)
	if err != nil || !ok {
		return nil, invalid("private_key must be an RSA, ECDSA or Ed25519 key in PEM or OpenSSH format")
	}
	if k, ok := key.(ed25519.PrivateKey); ok { // the file repeats the public half, and nothing has checked it
		key = ed25519.NewKeyFromSeed(k.Seed())
	}
	public, err := ssh.NewPublicKey(key.Public())
	if err != nil {
		return nil, invalid("private_key has a curve that SSH does not support; use P-256, P-384 or P-521")
	}
	return key, checkStrength("private_key", public)
}

// parseKey reads one public key or certificate: a line of a .pub file, or only its base64.
func parseKey(field, text string) (ssh.PublicKey, error) {
	text = trim(text)
	switch {
	case text == "":
		return nil, invalid("missing %s", field)
	case strings.Contains(text, "PRIVATE KEY-----"):
		return nil, invalid("%s is a private key; send the .pub file", field)
	case strings.Contains(text, "-- BEGIN") || strings.Contains(text, "--BEGIN"):
		return nil, invalid("%s is not in OpenSSH format; convert it with 'ssh-keygen -i -f FILE'", field)
	case len(text) > maxKeyText || strings.ContainsAny(text, "\r\n"):
		return nil, invalid("%s must be one line with one key", field)
	}
	words := strings.Fields(text)
	blob, err := base64.StdEncoding.DecodeString(words[min(1, len(words)-1)])
	if err == nil {
		if key, err := ssh.ParsePublicKey(blob); err == nil && (len(words) == 1 || words[0] == key.Type()) {
			return key, nil
		}
	}
	return nil, invalid("failed to parse %s as an SSH key: send the contents of a .pub file, without the options of authorized_keys", field)
}

// describeKey returns the names of a key's type in allowed_user_key_lengths, and its size in bits.
// The size is 0 where the type has only one.
func describeKey(key ssh.PublicKey) (names []string, bits int) {
	names = []string{key.Type()}
	if k, ok := key.(ssh.CryptoPublicKey); ok {
		switch k := k.CryptoPublicKey().(type) {
		case *rsa.PublicKey:
			return append(names, "rsa"), k.N.BitLen()
		case *ecdsa.PublicKey:
			return append(names, "ec", "ecdsa"), k.Curve.Params().BitSize
		case ed25519.PublicKey:
			return append(names, "ed25519"), 0
		}
	}
	return names, 0
}

func checkStrength(field string, key ssh.PublicKey) error {
	_, bits := describeKey(key)
	switch _, isCertificate := key.(*ssh.Certificate); {
	case isCertificate:
		return invalid("%s is a certificate; send the .pub file of its key", field)
	case key.Type() == "ssh-dss":
		return invalid("%s is a DSA key, which is not supported; create a key with 'ssh-keygen -t ed25519'", field)
	case key.Type() == ssh.KeyAlgoRSA && bits < minRSABits:
		return invalid("%s is an RSA key of %d bits; the minimum is %d", field, bits, minRSABits)
	}
	return nil
}

// line returns a key in the wire format as a line of a .pub file.
func line(blob []byte) (string, error) {
	key, err := ssh.ParsePublicKey(blob)
	if err != nil {
		return "", corrupt(err, "key")
	}
	return string(ssh.MarshalAuthorizedKey(key)), nil
}
