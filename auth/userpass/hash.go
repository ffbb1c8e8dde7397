package userpass

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"runtime"

	"golang.org/x/crypto/argon2"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The cost of a hash is the second choice of RFC 9106, section 4, with one lane: a login takes one
// core, whatever a machine has.
const (
	memoryKiB = 64 << 10
	rounds    = 3
	saltSize  = 16
	keySize   = 32
	// inLine is how many may wait for their hash; more would be gone before it is their turn.
	inLine = 64
)

// hasher computes few hashes at a time, each with much memory.
type hasher struct {
	memory, rounds uint32
	line, turns    chan struct{}
}

func newHasher(memory, rounds uint32) *hasher {
	atOnce := min(max(runtime.GOMAXPROCS(0)/2, 1), 4)
	return &hasher{memory: memory, rounds: rounds, line: make(chan struct{}, inLine), turns: make(chan struct{}, atOnce)}
}

var errBusy = fault.New(fault.Exhausted, "too many concurrent logins; try again in a moment")

func (h *hasher) compute(ctx context.Context, password string, p *peerv1.PasswordHash) ([]byte, error) {
	return inTurn(ctx, h, func() []byte { return argon2.IDKey([]byte(password), p.Salt, p.Rounds, p.MemoryKib, 1, keySize) })
}

func inTurn[T any](ctx context.Context, h *hasher, work func() T) (none T, err error) {
	select {
	case h.line <- struct{}{}:
		defer func() { <-h.line }()
	default:
		return none, errBusy
	}
	select {
	case h.turns <- struct{}{}:
		defer func() { <-h.turns }()
	case <-ctx.Done():
		return none, fault.Wrap(ctx.Err(), fault.Exhausted, "%s", errBusy)
	}
	return work(), nil
}

// key is what a password comes to with the salt and the cost of a stored hash, or with the usual
// ones when there is none.
func (h *hasher) key(ctx context.Context, call *engine.Call, password string, p *peerv1.PasswordHash) ([]byte, error) {
	if p == nil {
		p = &peerv1.PasswordHash{MemoryKib: h.memory, Rounds: h.rounds, Salt: make([]byte, saltSize)}
	}
	if p.Rounds < 1 || p.Rounds > 16 || p.MemoryKib > 1<<20 {
		return nil, fault.New(fault.Internal, "the stored password hash has an invalid cost: its record is damaged")
	}
	return engine.Ask(ctx, call, "key "+hex.EncodeToString(p.Salt), func(ctx context.Context) ([]byte, error) { return h.compute(ctx, password, p) })
}

// hash makes what is stored of a new password.
func (h *hasher) hash(ctx context.Context, call *engine.Call, password string) (*peerv1.PasswordHash, error) {
	return engine.Ask(ctx, call, "hash", func(ctx context.Context) (*peerv1.PasswordHash, error) {
		p := &peerv1.PasswordHash{MemoryKib: h.memory, Rounds: h.rounds, Salt: make([]byte, saltSize)}
		_, _ = rand.Read(p.Salt)
		var err error
		p.Key, err = h.compute(ctx, password, p)
		return p, err
	})
}
