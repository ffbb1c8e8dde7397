package imports

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// IsPending reports whether an import has announced that it is about to write an API path.
func IsPending(tx *state.Tx, path string) (bool, error) {
	for source := range tx.View.Scan(sourcesPrefix, "") {
		record, err := state.Read(tx, ledgerPrefix+source[len(sourcesPrefix):]+"/"+path, new(conclavev1.ImportRecord))
		if err != nil || record.Pending {
			return err == nil, err
		}
	}
	return false, nil
}
