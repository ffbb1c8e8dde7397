package keyring

import (
	"crypto/hmac"
	"crypto/sha256"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/crypto/xaes"
)

// Purpose names a use of the keyring other than encrypting records. Each has keys of its own.
//
// An old snapshot and the key shares of its time yield the permanent bytes and all key terms up to
// then. So whatever the live cluster accepts as authentic must be authenticated under a key term,
// which a rekey retires.
type Purpose int

// A test in core requires each purpose to say how a rekey retires it.
const (
	AuditHashes Purpose = iota
	TokenNames
	PeerProofs
	Snapshots
	BatchTokens
	AWSSessions
	ConsoleSessions
	NumPurposes
)

// purposeNames are inputs of the key derivation and cannot change.
var purposeNames = [NumPurposes]string{
	AuditHashes: "audit", TokenNames: "tokens", PeerProofs: "forward", Snapshots: "archive", BatchTokens: "cvb_",
	AWSSessions: "aws-api", ConsoleSessions: "console",
}

func (p Purpose) String() string { return purposeNames[p] }

// Derive returns 32 bytes for a purpose, the same on every unsealed node. Neither a rotation nor a
// rekey changes them.
func (k *Keyring) Derive(p Purpose) *secret.Bytes { return k.DeriveAt(p, 0) }

// DeriveAt returns 32 bytes for a purpose under a key term, which is at most Term. Term 0 is the
// permanent bytes, the only ones that versions before format 3 use.
func (k *Keyring) DeriveAt(p Purpose, term uint32) *secret.Bytes {
	return secret.Own(expand(k.exposed()[int(term)*keySize:][:keySize], "purpose", k.cluster, p.String()))
}

// MAC returns the HMAC-SHA-256 of a message under the key that DeriveAt returns.
func (k *Keyring) MAC(p Purpose, term uint32, message []byte) []byte {
	key := k.DeriveAt(p, term)
	defer key.Wipe()
	h := hmac.New(sha256.New, key.Expose())
	_, _ = h.Write(message)
	return h.Sum(nil)
}

// Trust is the result of Verify.
type Trust int

const (
	// Forged means that no key of the keyring made the MAC.
	Forged Trust = iota
	// Retired means that a retired key made it. That proves nothing to the live cluster, because
	// replaced key shares and former follower clusters have the key.
	Retired
	// Current means that a key which is not retired made it.
	Current
)

// Verify reports which kind of key made a MAC. Key terms before leastTerm are retired, and the
// permanent bytes are retired together with term 1.
//
// The last 32 bytes of a snapshot are the MAC of the SHA-256 of the rest, under state.SnapshotTerm.
// The cluster can trust a snapshot without key shares only if
//
//	live.Verify(keyring.Snapshots, sum, mac, leastTerm) == keyring.Current
//
// where leastTerm comes from the cutoff.Table of the live state. A Retired snapshot needs the key
// shares of its time, and must not be Forged for the keyring that those shares open.
func (k *Keyring) Verify(p Purpose, message, mac []byte, leastTerm uint32) Trust {
	for i := range k.Term() + 1 {
		switch term := k.Term() - i; {
		case !hmac.Equal(mac, k.MAC(p, term, message)):
		case max(term, 1) < leastTerm:
			return Retired
		default:
			return Current
		}
	}
	return Forged
}

// TermIn returns the newest key term of a wrapped keyring, or 0 if it is too short to have one.
func TermIn(wrapped []byte) uint32 {
	_, header := origin("", wrapped)
	return uint32(max(0, (len(wrapped)-header-xaes.NonceSize-xaes.Overhead)/keySize-1))
}
