package variables

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// LacksName reports whether it is certain that a test accepts no name in a config or in the sets
// that it includes. It examines no value, and authorizes nothing.
func (q *Query) LacksName(config reference.Place, test func(name []byte) bool) bool {
	sets, lacks := q.lacksOwnName(config, test)
	return lacks && !slices.ContainsFunc(sets, func(set *conclavev1.Reference) bool {
		_, lacks := q.lacksOwnName(reference.SetOf(set), test)
		return !lacks
	})
}

func (q *Query) lacksOwnName(config reference.Place, test func(name []byte) bool) (sets []*conclavev1.Reference, lacks bool) {
	out, _, err := q.fetch(config, 0)
	stored, _ := out.(*conclavev1.GetResponse)
	if err != nil || stored.GetValue().GetObject() == nil {
		return nil, false
	}
	for f := range object.Fields(stored.Value.GetObject()) {
		if test(f.NameBytes()) {
			return nil, false
		}
	}
	return reference.Inclusions(stored.References), !slices.ContainsFunc(stored.References, func(r *conclavev1.Reference) bool { return test([]byte(r.Name)) })
}
