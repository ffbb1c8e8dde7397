// Package accessreport prepares access reports for the tables of the CLI and the console.
package accessreport

import (
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// MergeRules joins neighboring grants that differ only in the rule, which tables do not show.
func MergeRules(grants []*conclavev1.AccessGrant) (merged []*conclavev1.AccessGrant) {
	key := func(g *conclavev1.AccessGrant) [8]any {
		return [...]any{g.Path, g.Identity, g.Namespace, g.Login, g.Policy, g.Through, g.Condition, g.Indirect}
	}
	for _, g := range grants {
		if len(merged) == 0 || key(merged[len(merged)-1]) != key(g) {
			merged = append(merged, proto.CloneOf(g))
			continue
		}
		last := merged[len(merged)-1]
		for _, access := range g.Access {
			if !slices.Contains(last.Access, access) {
				last.Access = append(last.Access, access)
			}
		}
	}
	return merged
}
