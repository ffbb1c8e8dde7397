package state

import (
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/seal"
)

// Shares describes the key shares of the cluster.
type Shares struct {
	// Generation is that of the shares that unseal the cluster. Each rekey adds one.
	Generation uint32
	// Confirmed is the newest generation that key holders are known to have. It is less than
	// Generation from a rekey without verification until a threshold of the new shares has been
	// shown. Until then, snapshots of later generations than Confirmed may open for nobody.
	Confirmed uint32
}

// Unconfirmed reports whether the current shares may have been lost on their way to the holders.
func (s Shares) Unconfirmed() bool { return s.Confirmed != s.Generation }

// SharesOf returns the generation of the cluster's key shares, and whether it is confirmed.
func SharesOf(v *View) (Shares, error) {
	b, _ := v.Open(OpenParams)
	params, err := seal.ParseParams(b)
	if err != nil {
		return Shares{}, err
	}
	shares, rekey := Shares{params.Generation, params.Generation}, new(peerv1.UnconfirmedRekey)
	b, _ = v.Open(OpenRekey)
	if err := proto.Unmarshal(b, rekey); err != nil || rekey.Generation != params.Generation {
		return shares, err
	}
	former, err := seal.ParseParams(rekey.FormerParams)
	shares.Confirmed = former.Generation
	return shares, err
}
