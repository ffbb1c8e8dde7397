package reference

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Nodes and clients share these rules of a subscription.

// NoAccess is the message for a path in a mount that the caller must not learn about.
const NoAccess = "permission denied, or the mount does not exist; run `conclave policy paths --capability read` to list the paths that you can read"

// NameInMount returns the name of the secret at a path in a versioned mount. An API path can begin
// with an endpoint, and isData is false if that endpoint does not return the value.
func NameInMount(path string, apiPath bool) (name string, isData bool) {
	if first, rest, nested := strings.Cut(path, "/"); apiPath && nested && (first == "data" || first == "metadata" || first == "subkeys") {
		return rest, first == "data"
	}
	return path, true
}

// Followed returns the sorted targets, as MOUNT/PATH, of the selected variables of the secret at a
// path. An empty only selects all. Roles that issue credentials are not followed.
func Followed(path string, all []*conclavev1.Reference, only, except []string) (targets []string) {
	for name, p := range Others(all) {
		if p.Kind == "" && (len(only) == 0 || slices.Contains(only, name)) && !slices.Contains(except, name) && ScopeOf(path).Check(p) == nil {
			targets = append(targets, p.Mount+"/"+p.Path)
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}
