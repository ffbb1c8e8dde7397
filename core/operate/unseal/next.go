package unseal

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// A rekey gives the cluster another root key. It goes to the memory of all unsealed members before
// the state depends on it: none is sealed by a rekey, and no root key is ever in the log.

// Rotated returns the keyring with one more key term, wrapped by a new root key, or by the present
// one when that is nil.
func (k *Keys) Rotated(root *secret.Bytes) ([]byte, error) {
	k.changing.RLock()
	defer k.changing.RUnlock()
	if root == nil {
		root = k.root
	}
	ring := k.ring.Rotate()
	defer ring.Wipe()
	return ring.Wrap(root)
}

// Follow takes over what the keyring is now, and returns it. It returns nil if no root key here
// opens it.
func (k *Keys) Follow(wrapped []byte) *keyring.Keyring {
	k.changing.Lock()
	defer k.changing.Unlock()
	if k.ring.Wiped() {
		return nil
	}
	ring, err := k.ring.Later(k.root, wrapped)
	if err != nil && k.next != nil {
		if ring, err = k.ring.Later(k.next, wrapped); err == nil {
			k.root.Wipe()
			k.root, k.next = k.next, nil
		}
	}
	if err != nil {
		return nil
	}
	if k.ring.Shared(ring) == 0 {
		k.purposes.Store(purposesOf(ring))
	}
	k.ring.Wipe()
	k.ring = ring
	return ring
}

// expect keeps a root key until the state depends on it.
func (k *Keys) expect(root *secret.Bytes) {
	k.changing.Lock()
	defer k.changing.Unlock()
	k.next.Wipe()
	k.next = root
}

// Ask is a call to another member.
type Ask func(ctx context.Context, server string, in *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error)

// Offer gives the next root key to other members and to this one. Term is that of proofs.
func (k *Keys) Offer(ctx context.Context, term uint32, root *secret.Bytes, members []string, info func(member string) []byte, ask Ask) error {
	var all errgroup.Group
	for _, m := range members {
		all.Go(func() error {
			asked, err := ask(ctx, m, new(peerv1.NextKeyRequest))
			if err != nil {
				return err
			}
			if k.Verify(term, aboutNext(asked.PublicKey), asked.Proof) != keyring.Current {
				return fault.New(fault.Denied, "a member did not prove that it is unsealed")
			}
			sealed, err := seal.HandOver(root, asked.PublicKey, info(m))
			if err == nil {
				_, err = ask(ctx, m, &peerv1.NextKeyRequest{SealedRootKey: sealed, Proof: k.Proof(term, aboutNext(sealed))})
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return fault.Wrap(err, fault.Unavailable, "not every unsealed node accepted the new root key, so nothing has changed; check 'conclave operator members' and try again")
	}
	k.expect(secret.Copy(root.Expose()))
	return nil
}

// Take takes the next root key from the leader, which asks first for a public key to seal it to.
// Prepare gets the key before the response.
func (k *Keys) Take(term uint32, in *peerv1.NextKeyRequest, info []byte, prepare func(root *secret.Bytes)) (*peerv1.NextKeyResponse, error) {
	if len(in.SealedRootKey) == 0 {
		r, err := seal.NewReceiver()
		if err != nil {
			return nil, err
		}
		k.changing.Lock()
		k.receiver = r
		k.changing.Unlock()
		return &peerv1.NextKeyResponse{PublicKey: r.PublicKey(), Proof: k.Proof(term, aboutNext(r.PublicKey()))}, nil
	}
	k.changing.Lock()
	r := k.receiver
	k.receiver = nil
	k.changing.Unlock()
	if r == nil || k.Verify(term, aboutNext(in.SealedRootKey), in.Proof) != keyring.Current {
		return nil, fault.New(fault.Denied, "this key was not requested")
	}
	root, err := r.Open(info, in.SealedRootKey)
	if err != nil {
		return nil, err
	}
	defer root.Wipe()
	k.expect(secret.Copy(root.Expose())) // first, or a slow seal could let it replace the key of a later attempt
	prepare(root)
	return new(peerv1.NextKeyResponse), nil
}

// aboutNext keeps the proofs of a rekey apart from those of forwarded requests.
func aboutNext(what []byte) []byte { return slices.Concat([]byte("next root key "), what) }
