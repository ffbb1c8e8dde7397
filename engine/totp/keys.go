package totp

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base32"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/otp"
)

const (
	// minGenerated is 80 bits, which many services issue. RFC 4226 asks for 128 and recommends 160.
	minGenerated, maxSecret = 10, 256
	maxLabel                = 256
)

// keyName allows "@", as Vault does, because keys are often named after email addresses.
var keyName = lazyregexp.New(`^\w([\w.@-]{0,254}\w)?$`)

var unpadded = base32.StdEncoding.WithPadding(base32.NoPadding)

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// or returns the value of an optional field, or its default.
func or[T any](field *T, otherwise T) T { return *cmp.Or(field, &otherwise) }

func writeKey(_ context.Context, call *engine.Call, in *conclavev1.TOTPKeyRequest) (*conclavev1.TOTPEnrollment, error) {
	if !keyName.MatchString(call.Path) {
		return nil, invalid("a name must have at most 256 letters, digits and . _ - @ and must start and end with a letter, digit or underscore")
	}
	k, err := newKey(call, in)
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.TOTPEnrollment)
	if in.Generate && or(in.Exported, true) {
		out.Url = new(k.url())
		if size := or(in.QrSize, 200); size > 0 {
			image, err := otp.QRCode(*out.Url, size)
			if err != nil {
				return nil, err
			}
			out.Barcode = &image
		}
	}
	if err := resetUsage(call, k); err != nil {
		return nil, err
	}
	return out, keys.Put(call.Tx, call.Path, k.TOTPKeyRequest)
}

// newKey generates or imports the key that a request describes.
func newKey(call *engine.Call, in *conclavev1.TOTPKeyRequest) (*key, error) {
	r := &conclavev1.TOTPKeyRequest{
		Key: in.Key, Issuer: in.Issuer, AccountName: in.AccountName, Algorithm: cmp.Or(in.Algorithm, "SHA1"),
		Period: new(or(in.Period, 30)), Digits: new(or(in.Digits, 6)), Skew: new(or(in.Skew, 1)),
	}
	switch size := or(in.KeySize, 20); {
	case in.Generate && (in.Key != "" || in.Url != ""):
		return nil, invalid("generate=true creates a new secret, so omit key and url")
	case in.Generate && (in.Issuer == "" || in.AccountName == ""):
		return nil, invalid("a generated key requires issuer and account_name")
	case in.Generate && (size < minGenerated || size > maxSecret):
		return nil, invalid("key_size must be between %d and %d bytes", minGenerated, maxSecret)
	case in.Generate:
		r.Key = unpadded.EncodeToString(call.RandomBytes(int(size)))
	case in.Url != "":
		if err := parseURL(in.Url, r); err != nil {
			return nil, err
		}
	case in.Key == "":
		return nil, invalid("specify key or url to import a key, or generate=true to create one")
	}
	k, err := checkKey(r)
	if err == nil {
		r.Key = unpadded.EncodeToString(k.secret)
	}
	return k, err
}

func checkKey(r *conclavev1.TOTPKeyRequest) (*key, error) {
	secret, err := decodeSecret(r.Key)
	if err != nil {
		return nil, err
	}
	k := &key{r, secret, int64(r.GetPeriod())}
	if err := k.generator().Check(); err != nil {
		return nil, err
	}
	return k, cmp.Or(engine.CheckLine("issuer", r.Issuer, maxLabel), engine.CheckLine("account_name", r.AccountName, maxLabel))
}

// decodeSecret takes base32 as services show it: in either case, in groups, with or without
// padding.
func decodeSecret(text string) ([]byte, error) {
	if len(text) <= 4*maxSecret {
		plain := strings.TrimRight(strings.Join(strings.Fields(strings.ReplaceAll(text, "-", " ")), ""), "=")
		secret, err := unpadded.DecodeString(strings.ToUpper(plain))
		// The decoder drops a final group of an impossible length without an error.
		if err == nil && len(secret) > 0 && len(secret) <= maxSecret && unpadded.EncodedLen(len(secret)) == len(plain) {
			return secret, nil
		}
	}
	return nil, invalid("the secret must be 1 to %d bytes in base32 (the letters A to Z and the digits 2 to 7)", maxSecret)
}

// resetUsage unlocks a key that is being written. The used codes of an unchanged secret and period
// stay used.
func resetUsage(call *engine.Call, k *key) error {
	u := new(usage)
	if previous, err := loadKey(call); err == nil && bytes.Equal(previous.secret, k.secret) && previous.period == k.period { // a damaged key can be replaced
		if u, _, err = loadUsage(call, previous); err != nil {
			return err
		}
	}
	(&usage{UsedUntil: u.UsedUntil}).save(call)
	return nil
}

func readKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TOTPKey, error) {
	k, err := keys.Get(call.Tx, call.Path)
	return &conclavev1.TOTPKey{Issuer: k.Issuer, AccountName: k.AccountName, Period: k.GetPeriod(), Algorithm: k.Algorithm, Digits: k.GetDigits()}, err
}
