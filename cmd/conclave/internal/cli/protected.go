package cli

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/protectedkeys"
)

// ProtectedKeys returns the check that precedes the deletion of a mount or namespace.
func ProtectedKeys(c *cobra.Command) protectedkeys.Cluster {
	return func(verb, path string, in map[string]any, out any) error {
		if in == nil { // a nil map would be sent as null
			return Call(c, verb, path, nil, out)
		}
		return Call(c, verb, path, in, out)
	}
}
