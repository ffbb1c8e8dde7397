package cubbyhole

import (
	"cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Import stores an object for a token that was imported from a source, and returns its record.
func Import(tx *state.Tx, source string, in *conclavev1.ImportCubbyhole) ([]string, error) {
	if err := cmp.Or(engine.CheckPath(in.Path), engine.CheckData(in.Path, in.Object)); err != nil {
		return nil, err
	}
	owner, err := state.Read(tx, token.Prefix+in.Accessor, new(peerv1.TokenRecord))
	if err != nil || owner.ImportSource != source {
		return nil, fault.Wrap(err, fault.NotFound, "the cubbyhole's token was revoked or not imported")
	}
	path := cubbyholesPrefix + in.Accessor + "/" + in.Path
	tx.Put(path, &engine.Record{Index: engine.Index{Owner: cmp.Or(owner.EntityId, in.Accessor)}, Value: in.Object})
	return []string{path}, nil
}
