package namespace

import (
	"cmp"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// KeyInSnapshot verifies the key shares of a namespace without a cluster. It returns the key of a
// sealed namespace, and nil for an unsealed one. Origin is the cluster that created the keyring.
func KeyInSnapshot(origin, id string, holders *peerv1.NamespaceSealRecord, ask func(threshold uint32) ([][]byte, error)) (*secret.Bytes, error) {
	if holders.Restored != nil {
		return nil, fault.New(fault.Precondition, "it has been sealed since its restore from another cluster; use that cluster's snapshot, or unseal it once and save a new snapshot")
	}
	params, err := seal.ParseParams(holders.Params)
	if err != nil {
		return nil, err
	}
	shares, err := ask(uint32(params.Threshold))
	if err != nil {
		return nil, err
	}
	var c ceremonies
	defer c.reset()
	scope, g := origin+"/"+id, gathered{}
	for _, share := range shares {
		if g, err = c.add(cmp.Or(holders.Scope, scope), params, string(share)); err != nil {
			return nil, err
		}
	}
	if g.root == nil {
		return nil, fault.New(fault.Invalid, "it requires %d of its key shares", params.Threshold)
	}
	defer g.root.Wipe()
	receiver, err := seal.ReceiverOf(g.root)
	if err != nil || len(holders.Secret) == 0 {
		return nil, err
	}
	return receiver.Open(sealInfo(scope), holders.Secret)
}
