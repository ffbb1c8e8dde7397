package unseal

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/seal"
)

// Keys are those of one time that the node is unsealed. Make them with newKeys.
type Keys struct {
	// changing guards root, ring, and what is in next.go.
	changing sync.RWMutex
	root     *secret.Bytes
	ring     *keyring.Keyring
	next     *secret.Bytes
	receiver *seal.Receiver

	purposes atomic.Pointer[purposes]
	// users counts the requests in progress, so that the keys are wiped after the last one.
	// Requests that wait for other nodes are canceled through life.
	users atomic.Int64
	// idle tells Close that users may have reached 0.
	idle chan struct{}
	// done is release, bound once so that Use does not allocate.
	done func()
	life context.Context
	end  context.CancelFunc
}

// newKeys returns keys that wipe the root key and the keyring at their end.
func newKeys(root *secret.Bytes, ring *keyring.Keyring) *Keys {
	k := &Keys{root: root, ring: ring, idle: make(chan struct{}, 1)}
	k.done = k.release
	k.life, k.end = context.WithCancel(context.Background())
	k.purposes.Store(purposesOf(ring))
	return k
}

// purposes are derived from the keyring. They are replaced when the cluster takes over the keyring
// of a primary.
type purposes struct {
	hashes sync.Pool // of hash.Hash, for audit
	tokens sync.Pool // of *tokenMAC
	proofs atomic.Pointer[proofKey]
}

func purposesOf(ring *keyring.Keyring) *purposes {
	k := new(purposes)
	k.proofs.Store(&proofKey{0, ring.Derive(keyring.PeerProofs)})
	auditKey := ring.Derive(keyring.AuditHashes)
	k.hashes.New = func() any { return hmac.New(sha256.New, auditKey.Expose()) }
	tokenKey := ring.Derive(keyring.TokenNames)
	k.tokens.New = func() any { return &tokenMAC{hash: hmac.New(sha256.New, tokenKey.Expose())} }
	return k
}

// Hash is the keyed hash that stands for a secret value in audit records.
func (k *Keys) Hash(value []byte) []byte {
	p := k.purposes.Load()
	h := p.hashes.Get().(hash.Hash)
	defer p.hashes.Put(h)
	h.Reset()
	_, _ = h.Write(value)
	return h.Sum(nil)[:16]
}

// Archive returns the key that authenticates a snapshot of a state, or of a later one. The caller
// wipes it.
func (k *Keys) Archive(s *fsm.State) *secret.Bytes {
	k.changing.RLock()
	defer k.changing.RUnlock()
	// The keyring in memory can be ahead of the state, and a snapshot has only the keyring of its
	// state to be verified with.
	return k.ring.DeriveAt(keyring.Snapshots, min(state.SnapshotTerm(s), k.ring.Term()))
}

// Use keeps the keys until done is called. It fails once they are closed. It never blocks, so
// uses may nest.
func (k *Keys) Use() (done func(), ok bool) {
	if k.Closed() {
		return nil, false
	}
	k.users.Add(1)
	if k.Closed() {
		k.release()
		return nil, false
	}
	return k.done, true
}

func (k *Keys) release() {
	if k.users.Add(-1) == 0 && k.Closed() {
		select {
		case k.idle <- struct{}{}:
		default:
		}
	}
}

// Closed reports whether there are no keys, or none for calls that begin.
func (k *Keys) Closed() bool { return k == nil || k.life.Err() != nil }

// Until returns a context that also ends when the keys are closed, so that nobody who waits for
// others keeps them in memory. The caller calls done.
func (k *Keys) Until(ctx context.Context) (until context.Context, done func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(k.life, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// Linger is Until, but the context ends only some time after the keys are closed.
func (k *Keys) Linger(ctx context.Context, grace time.Duration) (until context.Context, done func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(k.life, func() { time.AfterFunc(grace, cancel) })
	return ctx, func() {
		stop()
		cancel()
	}
}

// Close wipes the keys, once the calls that use them are done. Then forget is called, before any
// other call could use them.
func (k *Keys) Close(forget func()) {
	k.end() // from now on no call begins
	for k.users.Load() > 0 {
		<-k.idle
	}
	forget()
	k.changing.Lock()
	defer k.changing.Unlock()
	k.root.Wipe()
	k.next.Wipe()
	k.receiver = nil
	k.purposes.Load().proofs.Load().key.Wipe()
	k.ring.Wipe()
}

// Term is that of the keys by which records are sealed now.
func (k *Keys) Term() uint32 {
	k.changing.RLock()
	defer k.changing.RUnlock()
	return k.ring.Term()
}

// HandOver seals the root key to a member.
func (k *Keys) HandOver(receiver, info []byte) ([]byte, error) {
	k.changing.RLock()
	defer k.changing.RUnlock()
	return seal.HandOver(k.root, receiver, info)
}

// tokenMAC is the keyed hash of tokens with room for what goes in and comes out.
type tokenMAC struct {
	hash hash.Hash
	sum  []byte
}

// TokenPath is where a token is kept.
func (k *Keys) TokenPath(of string) string {
	p := k.purposes.Load()
	m := p.tokens.Get().(*tokenMAC)
	defer p.tokens.Put(m)
	m.hash.Reset()
	m.sum = append(m.sum[:0], of...)
	_, _ = m.hash.Write(m.sum)
	m.sum = m.hash.Sum(m.sum[:0])
	var path [len(token.Prefix) + 32]byte
	copy(path[:], token.Prefix)
	hex.Encode(path[len(token.Prefix):], m.sum[:16])
	return string(path[:])
}
