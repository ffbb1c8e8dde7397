package findings

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
)

// certificatesPath begins the path of a client certificate in the inventory.
const certificatesPath = "sys/certificates/"

// publicKey stands for a private key that the cluster does not have. Anybody can report a public
// key, so such a match never starts a rotation.
func publicKey(sum []byte) []stored {
	if len(sum) != fingerprint.Size {
		return nil
	}
	return []stored{{mac: mac(sum), live: true, keyPair: true, public: true}}
}

// clientKeys returns the keys of a client certificate and its renewals.
func clientKeys(tx *state.Tx, record string) ([]stored, error) {
	c, err := state.Read(tx, record, new(conclavev1.Certificate))
	all := publicKey(c.GetPublicKeySha256())
	for _, r := range c.GetRenewals() {
		all = append(all, publicKey(r.PublicKeySha256)...)
	}
	return all, err
}

// matchKeyPair completes the match of a CA or certificate. Exists is false if it was deleted.
func (c *change) matchKeyPair(reader *state.Tx, m, earlier *match, exists bool) *match {
	switch {
	case access.IsCertificate(m.Key): // a thief can renew too, so only revocation or expiration helps
		m.Live = access.Lives(reader.View.Index(m.Key), c.now)
	case exists:
		item, err := c.Inventory.FindKey(reader, c.now, m.Key)
		m.Live = err != nil || item != nil && !item.Revoked && (item.Expires.IsZero() || item.Expires.After(c.now))
	case earlier.GetLive(): // clients still trust a deleted CA
		return nil
	}
	return m
}
