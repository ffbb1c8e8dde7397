package client

import (
	"cmp"
	"context"
	"crypto/hpke"
	"encoding/base64"
	"encoding/json"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// TransitKey encrypts and signs with a key of a transit mount. The key never leaves the cluster.
// Package transitfile encrypts streams of any size with it, and package transitjwt signs JWTs.
type TransitKey struct {
	mount, name string
	rpc         conclavev1.TransitClient
	cluster     *Client
}

// TransitKey returns a key of a mount; an empty mount means "transit".
func (c *Client) TransitKey(mount, name string) *TransitKey {
	return &TransitKey{cmp.Or(mount, "transit"), name, conclavev1.NewTransitClient(c.nodes), c}
}

// Path returns the path of the key, such as "transit/keys/orders".
func (k *TransitKey) Path() string { return k.mount + "/keys/" + k.name }

// TransitOption changes one operation. An operation ignores the options that it does not have.
type TransitOption func(*transitOptions)

type transitOptions struct {
	context, associated      []byte
	version                  uint32
	hash, scheme, marshaling string
	prehashed                bool
}

// WithKeyContext selects the key that a derived key uses, such as by a customer's ID.
func WithKeyContext(context []byte) TransitOption {
	return func(o *transitOptions) { o.context = context }
}

// WithAssociatedData binds a ciphertext to data that is not encrypted, such as the ID of its row.
func WithAssociatedData(data []byte) TransitOption {
	return func(o *transitOptions) { o.associated = data }
}

// WithKeyVersion encrypts or signs with a version other than the latest.
func WithKeyVersion(version uint32) TransitOption {
	return func(o *transitOptions) { o.version = version }
}

// WithHash selects the hash function of a signature or an HMAC. The default is "sha2-256".
func WithHash(name string) TransitOption { return func(o *transitOptions) { o.hash = name } }

// Prehashed says that the message is already a digest. Only ECDSA and RSA keys accept one.
func Prehashed() TransitOption { return func(o *transitOptions) { o.prehashed = true } }

// WithPKCS1v15 makes an RSA key sign with PKCS #1 v1.5 instead of PSS.
func WithPKCS1v15() TransitOption { return func(o *transitOptions) { o.scheme = "pkcs1v15" } }

// WithJWSEncoding encodes a signature as JSON Web Signatures do.
func WithJWSEncoding() TransitOption { return func(o *transitOptions) { o.marshaling = "jws" } }

func transitOptionsOf(options []TransitOption) (o transitOptions) {
	for _, option := range options {
		option(&o)
	}
	return o
}

// present keeps an empty input from being a missing one.
func present(data []byte) []byte {
	if data == nil {
		return []byte{}
	}
	return data
}

// Encrypt returns a ciphertext such as "vault:v1:...", for at most 3 MiB. It creates a missing key
// if the caller has the capability create.
func (k *TransitKey) Encrypt(ctx context.Context, plaintext []byte, options ...TransitOption) (string, error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.Encrypt(ctx, &conclavev1.TransitEncryptRequest{
		Mount: k.mount, Name: k.name, Plaintext: present(plaintext), Context: o.context, AssociatedData: o.associated, KeyVersion: o.version,
	})
	return r.GetResult().GetCiphertext(), err
}

// Decrypt returns the plaintext of a ciphertext. It fails with ErrInvalid for a wrong or retired
// one.
func (k *TransitKey) Decrypt(ctx context.Context, ciphertext string, options ...TransitOption) ([]byte, error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.Decrypt(ctx, &conclavev1.TransitDecryptRequest{Mount: k.mount, Name: k.name, Ciphertext: ciphertext, Context: o.context, AssociatedData: o.associated})
	return r.GetResult().GetPlaintext(), err
}

// Rewrap re-encrypts a ciphertext with the latest version, without revealing its plaintext.
func (k *TransitKey) Rewrap(ctx context.Context, ciphertext string, options ...TransitOption) (string, error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.Rewrap(ctx, &conclavev1.TransitRewrapRequest{
		Mount: k.mount, Name: k.name, Ciphertext: ciphertext, Context: o.context, AssociatedData: o.associated, KeyVersion: o.version,
	})
	return r.GetResult().GetCiphertext(), err
}

// EncryptBatch encrypts up to 10,000 items in one request. Check the Error of each result.
func (k *TransitKey) EncryptBatch(ctx context.Context, items []*conclavev1.TransitItem) ([]*conclavev1.TransitResult, error) {
	if len(items) == 0 {
		return nil, nil
	}
	r, err := k.rpc.Encrypt(ctx, &conclavev1.TransitEncryptRequest{Mount: k.mount, Name: k.name, BatchInput: items})
	return r.GetBatchResults(), err
}

// DecryptBatch decrypts up to 10,000 items in one request. Check the Error of each result.
func (k *TransitKey) DecryptBatch(ctx context.Context, items []*conclavev1.TransitItem) ([]*conclavev1.TransitResult, error) {
	if len(items) == 0 {
		return nil, nil
	}
	r, err := k.rpc.Decrypt(ctx, &conclavev1.TransitDecryptRequest{Mount: k.mount, Name: k.name, BatchInput: items})
	return r.GetBatchResults(), err
}

// DataKey returns 32 random bytes and their ciphertext. Encrypt with the bytes, discard them, and
// store the ciphertext with the data.
func (k *TransitKey) DataKey(ctx context.Context, options ...TransitOption) (key []byte, ciphertext string, err error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.GenerateDataKey(ctx, &conclavev1.TransitDataKeyRequest{
		Mount: k.mount, Name: k.name, Context: o.context, AssociatedData: o.associated, KeyVersion: o.version,
	})
	return r.GetResult().GetPlaintext(), r.GetResult().GetCiphertext(), err
}

// Sign returns a signature such as "vault:v1:...".
func (k *TransitKey) Sign(ctx context.Context, message []byte, options ...TransitOption) (string, error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.Sign(ctx, &conclavev1.TransitSignRequest{
		Mount: k.mount, Name: k.name, Input: present(message), Context: o.context, KeyVersion: o.version,
		HashAlgorithm: o.hash, Prehashed: o.prehashed, SignatureAlgorithm: o.scheme, MarshalingAlgorithm: o.marshaling,
	})
	return r.GetResult().GetSignature(), err
}

// Verify returns nil only if the signature is valid. It fails with ErrInvalid for a wrong one.
func (k *TransitKey) Verify(ctx context.Context, message []byte, signature string, options ...TransitOption) error {
	return k.verify(ctx, &conclavev1.TransitVerifyRequest{Input: present(message), Signature: signature}, "signature", options)
}

// HMAC returns an HMAC such as "vault:v1:...".
func (k *TransitKey) HMAC(ctx context.Context, message []byte, options ...TransitOption) (string, error) {
	o := transitOptionsOf(options)
	r, err := k.rpc.HMAC(ctx, &conclavev1.TransitHMACRequest{Mount: k.mount, Name: k.name, Input: present(message), KeyVersion: o.version, Algorithm: o.hash})
	return r.GetResult().GetHmac(), err
}

// VerifyHMAC is Verify for an HMAC.
func (k *TransitKey) VerifyHMAC(ctx context.Context, message []byte, hmac string, options ...TransitOption) error {
	return k.verify(ctx, &conclavev1.TransitVerifyRequest{Input: present(message), Hmac: hmac}, "HMAC", options)
}

func (k *TransitKey) verify(ctx context.Context, in *conclavev1.TransitVerifyRequest, what string, options []TransitOption) error {
	o := transitOptionsOf(options)
	in.Mount, in.Name, in.Context = k.mount, k.name, o.context
	in.HashAlgorithm, in.Prehashed, in.SignatureAlgorithm, in.MarshalingAlgorithm = o.hash, o.prehashed, o.scheme, o.marshaling
	r, err := k.rpc.Verify(ctx, in)
	if err == nil && !r.GetResult().GetValid() {
		return invalid("the %s is not valid", what)
	}
	return err
}

// PublicKeys are the public parts of an asymmetric transit key.
type PublicKeys struct {
	Type   string `json:"type"`
	Latest uint32 `json:"latest_version"`
	// Versions are those that still verify and decrypt.
	Versions map[uint32]PublicKey `json:"keys"`
}

// PublicKey is one version of an asymmetric transit key.
type PublicKey struct {
	// Key is PEM for ECDSA and RSA, and otherwise base64. It is empty for a derived key.
	Key     string    `json:"public_key"`
	Created time.Time `json:"creation_time"`
}

// PublicKeys needs the capability read on the path of the key.
func (k *TransitKey) PublicKeys(ctx context.Context) (*PublicKeys, error) {
	text, err := k.cluster.Call(ctx, "read", k.Path(), nil)
	if err != nil {
		return nil, err
	}
	keys := new(PublicKeys)
	if json.Unmarshal(text, keys) != nil || keys.Versions[keys.Latest].Key == "" {
		return nil, invalid("%s has no public key: it is symmetric or derived", k.Path())
	}
	return keys, nil
}

// Encrypt encrypts to the latest version of a mlkem768-x25519 key, without a request. The result is
// a ciphertext for TransitKey.Decrypt. Associated data can be nil.
func (p *PublicKeys) Encrypt(plaintext, associatedData []byte) (string, error) {
	raw, _ := base64.StdEncoding.DecodeString(p.Versions[p.Latest].Key) // NewPublicKey rejects a part
	public, err := hpke.MLKEM768X25519().NewPublicKey(raw)
	if err != nil {
		return "", invalid("offline encryption requires a key of the type mlkem768-x25519")
	}
	encapsulated, sender, err := hpke.NewSender(public, hpke.HKDFSHA256(), hpke.AES256GCM(), nil)
	if err != nil {
		return "", err
	}
	sealed, err := sender.Seal(associatedData, plaintext)
	if err != nil {
		return "", err
	}
	return "vault:v" + strconv.Itoa(int(p.Latest)) + ":" + base64.StdEncoding.EncodeToString(append(encapsulated, sealed...)), nil
}
