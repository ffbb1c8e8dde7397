package seal

import (
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// DefaultShares and DefaultThreshold are how many shares a new cluster has, and how many of them
// open it.
const (
	DefaultShares    = 5
	DefaultThreshold = 3
)

// CheckShares refuses numbers of shares that cannot be, and sets the usual ones.
func CheckShares(shares, threshold *uint32, recipients []string) error {
	if *shares == 0 && *threshold == 0 {
		*shares, *threshold = DefaultShares, DefaultThreshold
	}
	if *threshold < 1 || *threshold > *shares || *shares > 255 || *threshold == 1 && *shares > 1 {
		return fault.New(fault.Invalid, "specify 2 to 255 shares with a threshold of at least 2, or a single share")
	}
	if len(recipients) > 0 && len(recipients) != int(*shares) {
		return fault.New(fault.Invalid, "there are %d shares, so specify %d recipients", *shares, *shares)
	}
	for _, r := range recipients {
		if _, err := ParseRecipient(r); err != nil {
			return err
		}
	}
	return nil
}

// Deliver encrypts each piece to its holder, or hands it out as it is.
func Deliver(pieces []*secret.Bytes, recipients []string) ([][]byte, error) {
	out := make([][]byte, len(pieces))
	for i, p := range pieces {
		out[i] = p.Expose()
		if len(recipients) > 0 {
			sealed, err := EncryptTo(recipients[i], p)
			if err != nil {
				return nil, err
			}
			p.Wipe()
			out[i] = sealed
		}
	}
	return out, nil
}
