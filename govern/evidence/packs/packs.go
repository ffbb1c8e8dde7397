// Package packs reads the list of evidence packs. It is separate from govern/evidence, so that the
// domains that evidence is built from can import it.
package packs

import (
	"cmp"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// Prefix has a record for each pack in the root namespace, by its ID.
const Prefix = "core/evidence/packs/"

// All returns the records of all packs, the newest first. V can be the view of any namespace.
func All(v *state.View) (all []*peerv1.EvidencePackRecord, err error) {
	root, _ := v.In("")
	for path := range root.Scan(Prefix, "") {
		r, err := state.Read(root.Begin(false), path, new(peerv1.EvidencePackRecord))
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b *peerv1.EvidencePackRecord) int { return cmp.Compare(b.Sequence, a.Sequence) })
	return all, nil
}

// Newest returns the pack that was created last, or nil.
func Newest(v *state.View) (*conclavev1.EvidencePack, error) {
	all, err := All(v)
	if len(all) == 0 {
		return nil, err
	}
	return all[0].Pack, nil
}
