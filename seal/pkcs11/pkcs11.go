// Package pkcs11 is the seal that encrypts with an AES key in a PKCS#11 token. The vendor's library
// runs in the helper conclave-pkcs11, so that the server stays a static program and survives a
// crash of the library.
package pkcs11

import (
	"context"
	"crypto/sha256"
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/program"
)

// exitWrongPIN is the helper's exit code for a PIN that the token has rejected.
const exitWrongPIN = 67

// Seal implements seal.Wrapper.
type Seal struct {
	// Helper is the path of conclave-pkcs11, and Library that of the vendor's module.
	Helper, Library      string
	TokenLabel, KeyLabel string
	PINFile              string
}

// logins protects a token, which locks after a few wrong PINs. The process logs in once at a time,
// and remembers each rejected PIN across all seals and changes of the configuration.
type logins struct {
	turn     chan struct{}
	rejected map[[sha256.Size]byte]bool // guarded by turn
}

var tokens sync.Map // of *logins, by library and label

func tokenOf(library, label string) *logins {
	l, _ := tokens.LoadOrStore([2]string{library, label}, &logins{make(chan struct{}, 1), map[[sha256.Size]byte]bool{}})
	return l.(*logins)
}

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	blob, err := s.run(ctx, "wrap", plaintext)
	return seal.Wrapped{Key: "pkcs11:token=" + s.TokenLabel + ";object=" + s.KeyLabel, Blob: blob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	plaintext, err := s.run(ctx, "unwrap", w.Blob)
	if err != nil {
		return nil, err
	}
	return b.Detach(plaintext)
}

func (s Seal) run(ctx context.Context, operation string, data []byte) ([]byte, error) {
	pin, err := cloud.ReadToken(s.PINFile)
	if err != nil {
		return nil, err
	}
	token := tokenOf(s.Library, s.TokenLabel)
	select {
	case token.turn <- struct{}{}:
		defer func() { <-token.turn }()
	case <-ctx.Done():
		return nil, fault.New(fault.Unavailable, "the token did not respond in time")
	}
	sum := sha256.Sum256([]byte(pin))
	if !token.rejected[sum] {
		input := slices.Concat([]byte(pin+"\n"), data)
		defer secret.Wipe(input)
		output, code, err := program.Run(ctx, []string{s.Helper, s.Library, s.TokenLabel, s.KeyLabel, operation}, input)
		if code != exitWrongPIN {
			return output, err
		}
		token.rejected[sum] = true
	}
	return nil, fault.New(fault.Denied, "the token rejected the PIN in %s; to avoid a lockout, it is not tried again until the file changes or the node restarts", s.PINFile)
}
