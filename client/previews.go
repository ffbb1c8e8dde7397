package client

import (
	"context"
	"errors"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Previews lists the previews of an environment of OWNER/NAME.
func (c *Client) Previews(ctx context.Context, service, environment string) (*conclavev1.PreviewList, error) {
	return exchange(ctx, c, "read", "sys/variables/"+service+"/"+environment+"/previews", new(conclavev1.Nothing), new(conclavev1.PreviewList))
}

// PreviewOf returns the path, in the same mount, of the variables that a preview overrides. It is
// empty for any other secret. Client.Resolve and KV.Latest include those variables.
func (s *Secret) PreviewOf() string { return s.previewOf }

// Inherit returns a preview with the other variables of its parent, which is nil if the environment
// has none yet. The result has the parent's path, and its references are not resolved.
func (s *Secret) Inherit(parent *Secret) (*Secret, error) {
	if parent != nil {
		return s.merge(parent, s, nil, nil)
	}
	merged := *s
	merged.Path, merged.previewOf = s.previewOf, ""
	return &merged, nil
}

// parentOf returns nil unless the secret is a preview whose environment has variables.
func (c *Client) parentOf(ctx context.Context, s *Secret) (*Secret, error) {
	if s.previewOf == "" {
		return nil, nil
	}
	parent, err := c.KV(s.mount).Get(ctx, s.previewOf)
	if errors.Is(err, ErrNotFound) {
		if d, failure := c.KV(s.mount).Describe(ctx, s.previewOf); errors.Is(failure, ErrNotFound) || failure == nil && d.Current == 0 {
			return nil, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the preview inherits from %s: %w", s.previewOf, err)
	}
	return parent, nil
}
