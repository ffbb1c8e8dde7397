package access

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
)

// Up begins the path of a token's parent once for each namespace that it lies above the token's.
const Up = "../"

// Parent returns the namespace of a parent, and its record there.
func Parent(v *state.View, path string) (*state.View, string) {
	for strings.HasPrefix(path, Up) {
		above, ok := v.Above()
		if !ok {
			break // there is no record at such a path
		}
		v, path = above, path[len(Up):]
	}
	return v, path
}

// ParentRecord is the record of a parent, in whichever namespace.
func ParentRecord(path string) string { return strings.ReplaceAll(path, Up, "") }
