package client

import (
	"context"
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Moved describes a secret at its new path.
type Moved struct {
	// Version is zero in an unversioned mount.
	Version Version
	// RequirementsCopied says that the new path got approval requirements of the source.
	RequirementsCopied bool
	// LeftBehind are the shares, syncs and rotation policy that applied only to the source. Notes
	// say what else could not be copied.
	LeftBehind, Notes []string
}

// MoveSecret moves or copies a KV secret on the server, with its age, approval requirements and
// readers. Namespace is relative to the client's, and usually empty.
func (c *Client) MoveSecret(ctx context.Context, namespace string, in *conclavev1.MoveSecretRequest) (Moved, error) {
	out, err := exchange(ctx, c, "write", path.Join(namespace, "sys/move"), in, new(conclavev1.MoveSecretResponse))
	if err != nil {
		return Moved{}, err
	}
	return Moved{versionOf(out.Version), out.RequirementsCopied, out.LeftBehind, out.Notes}, nil
}
