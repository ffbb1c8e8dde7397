package token

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// wrappingRecord returns the record of the valid wrapping token with an accessor, or "". Vault's
// clients look up and revoke wrapping tokens like other tokens.
func wrappingRecord(call *engine.Call, accessor string) string {
	if !call.VaultAPI || accessor == "" {
		return ""
	}
	path := state.WrappedPrefix + accessor
	if x := state.Whole(call.Tx).View.Index(path); x == nil || x.Expires <= call.Now.Unix() {
		return ""
	}
	return path
}

func describeWrapping(call *engine.Call, path string) (*conclavev1.LookupTokenResponse, error) {
	r, err := state.Read(state.Whole(call.Tx), path, new(peerv1.WrappedRecord))
	if err != nil {
		return nil, err
	}
	expires := r.Created + int64(r.TtlSeconds)
	return &conclavev1.LookupTokenResponse{
		Accessor: r.Accessor, Type: "service", Policies: []string{"response-wrapping"}, Path: r.Path, NumUses: 1, Orphan: true,
		Created: &timestamppb.Timestamp{Seconds: r.Created}, Expires: &timestamppb.Timestamp{Seconds: expires},
		CreationTtlSeconds: r.TtlSeconds, ExplicitMaxTtlSeconds: r.TtlSeconds, TtlSeconds: uint64(max(expires-call.Now.Unix(), 0)),
	}, nil
}
