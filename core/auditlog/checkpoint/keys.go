package checkpoint

import (
	"bytes"
	"context"
	"crypto/rand"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// signerPath holds the signing key, which is neither restored nor replicated.
	signerPath = "core/audit-signer"
	// keysPrefix has the public keys of each cluster by its ID. They are restored and replicated,
	// so the logs of a lost cluster can be verified with what its successor exports.
	keysPrefix = "core/audit-keys/"
)

var recordKinds = slices.Concat(engine.DeclareLocal(signerPath), engine.Declare(engine.RestoreWithCluster, keysPrefix+"*"))

var errNoSigner = fault.New(fault.NotFound, "the cluster has no signing key yet; 'conclave audit checkpoint' creates it")

type signer struct{ *peerv1.AuditSignerRecord }

func (k signer) seed() *[audit.SeedSize]byte { return (*[audit.SeedSize]byte)(k.Seed) }
func (k signer) exists() bool                { return len(k.Seed) == audit.SeedSize }
func (k signer) wipe()                       { secret.Wipe(k.Seed) }

// public returns the current and the retired keys.
func (k signer) public(cluster string) []byte {
	return append(audit.EncodeKeys([]audit.PublicKey{audit.PublicKeyOf(cluster, k.seed())}), k.Retired...)
}

func loadSigner(tx *state.Tx) (signer, error) {
	r, err := state.Read(tx, signerPath, new(peerv1.AuditSignerRecord))
	return signer{r}, err
}

// renew gives the signer a new seed and buffers it.
func (k signer) renew(tx *state.Tx) error {
	k.wipe()
	k.Seed = make([]byte, audit.SeedSize)
	_, _ = rand.Read(k.Seed) // it never fails
	return state.Write(tx, signerPath, k.AuditSignerRecord, 0)
}

// Init buffers the first signing key of a new cluster.
func Init(tx *state.Tx) error {
	k := signer{new(peerv1.AuditSignerRecord)}
	defer k.wipe()
	return k.renew(tx)
}

// exposed reports whether the key terms under which a seed was stored have been retired since, by a
// rekey or the removal of a compromised node. It waits for the new term, which protects the next
// seed.
func (s *Store) exposed(v *state.View, k signer) (least uint32, exposed bool, err error) {
	least, err = s.LeastTerm(v)
	if wrapped, _ := v.Open(state.OpenKeyring); err != nil || least > keyring.TermIn(wrapped) {
		return k.LeastTerm, false, err
	}
	return least, least != k.LeastTerm, nil
}

// currentSigner returns the signing key, after replacing it if necessary. The caller wipes it.
func (s *Store) currentSigner(tx *state.Tx, now time.Time) (k signer, err error) {
	if k, err = loadSigner(tx); err != nil {
		return k, err
	}
	cluster := state.Cluster(tx.View.State())
	least, exposed, err := s.exposed(tx.View, k)
	if err != nil {
		return k, err
	}
	if exposed && k.exists() {
		old := audit.PublicKeyOf(cluster, k.seed())
		old.Retired = now
		k.Retired = append(audit.EncodeKeys([]audit.PublicKey{old}), k.Retired...)
	}
	if exposed || !k.exists() {
		k.LeastTerm = least
		if err := k.renew(tx); err != nil {
			return k, err
		}
	}
	return k, publish(tx, cluster, k.public(cluster))
}

// publish keeps the replicated copy of the public keys current. A follower cluster cannot write it
// before its promotion.
func publish(tx *state.Tx, cluster string, keys []byte) error {
	if tx.View.Passive() != nil {
		return nil
	}
	r, ok, err := tx.Get(keysPrefix + cluster)
	if err == nil && (!ok || !bytes.Equal(r.Value, keys)) {
		tx.Put(keysPrefix+cluster, &engine.Record{Value: keys})
	}
	return err
}

func readKeys(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AuditKeys, error) {
	tx := state.Whole(call.Tx)
	k, err := loadSigner(tx)
	defer k.wipe()
	switch {
	case err != nil:
		return nil, err
	case !k.exists():
		return nil, errNoSigner
	}
	cluster := state.Cluster(tx.View.State())
	keys := k.public(cluster)
	for path := range tx.View.Scan(keysPrefix, "") {
		r, _, err := tx.Get(path)
		if err != nil {
			return nil, err
		}
		if path != keysPrefix+cluster {
			keys = append(keys, r.Value...)
		}
	}
	return &conclavev1.AuditKeys{Keys: string(keys)}, nil
}
