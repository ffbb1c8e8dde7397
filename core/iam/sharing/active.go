package sharing

import (
	"time"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Share is a share whose giver may still share and read the secret.
type Share struct {
	Record, Secret string
	// Receiver is one of ReceiverIDs.
	Receiver string
	Giver    string
	Expires  time.Time
}

// Active returns the shares of a namespace that allow a read now.
func (s *Store) Active(v *state.View, now time.Time) (all []Share, err error) {
	for record, x := range v.Scan(prefix, "") {
		share, giver, err := s.load(v, record, now)
		if err != nil {
			return nil, err
		}
		receiver, secret := split(record)
		if giver == nil || giver.IsDisabled() || !giver.May(policy.Update, share.From+Path+secret, now) {
			continue
		}
		if s.checkSecret(v, giver, share.From, &engine.Call{Path: secret, Now: now}) == nil {
			all = append(all, Share{record, secret, receiver, NameOf(giver), time.Unix(x.Expires, 0)})
		}
	}
	return all, nil
}

// Supplements reports whether a share can allow a read that the receiver's policies reject for a
// reason.
func Supplements(own policy.Reason) bool {
	return own == policy.NoRule || own == policy.NotGranted || own == policy.OtherEnvironment
}
