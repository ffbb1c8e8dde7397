package variables

import (
	"path"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// SharedMark is the Sensitivity in the index of an app that is a shared set.
const SharedMark = "shared"

// IsSet reports whether the app OWNER/NAME/ENVIRONMENT is a shared set.
func IsSet(v *state.View, app string) bool {
	x := v.Index(AppsPrefix + app)
	return x != nil && x.Sensitivity == SharedMark
}

// Includers returns the apps that include a set.
func Includers(tx *state.Tx, set string) (apps []string, err error) {
	team, _, _ := strings.Cut(set, "/")
	for at := range tx.View.Scan(AppsPrefix+team+"/", "") {
		if path.Base(at) != path.Base(set) {
			continue
		}
		record, err := state.Read(tx, at, new(peerv1.AppRecord))
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(record.Grants, func(g *peerv1.AppGrant) bool { return g.Set == set }) {
			apps = append(apps, at[len(AppsPrefix):])
		}
	}
	return apps, nil
}

// WithSets returns some grants of an app, and those of the sets among them. Only the sets store the
// latter.
func WithSets(tx *state.Tx, grants []*peerv1.AppGrant) ([]*peerv1.AppGrant, error) {
	all := slices.Clone(grants)
	for _, g := range grants {
		if g.Set == "" {
			continue
		}
		set, err := state.Read(tx, AppsPrefix+g.Set, new(peerv1.AppRecord))
		if err != nil {
			return nil, err
		}
		for _, x := range set.Grants {
			if !slices.ContainsFunc(all, func(other *peerv1.AppGrant) bool { return other.Path == x.Path && other.Kind == x.Kind }) {
				all = append(all, x)
			}
		}
	}
	return all, nil
}
