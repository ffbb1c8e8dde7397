package agent

import (
	"errors"
	"path"
	"strings"

	"github.com/conclave-secrets/conclave/client"
)

func (c content) isPreview() bool { return c.secret != nil && c.secret.PreviewOf() != "" }

// parentOf returns the variables that a preview overrides, or nil. They become an input, like a
// target.
func (r *rendering) parentOf(c content, lookUp view) (*client.Secret, error) {
	if !c.isPreview() {
		return nil, nil
	}
	q := literal(strings.TrimSuffix(c.at, "data/"+c.secret.Path) + c.secret.PreviewOf())
	r.referrers[q] = "the preview " + path.Base(c.at)
	parent := lookUp(q)
	if parent == nil {
		return nil, errUnread
	}
	return parent.content.secret, nil
}

// isEmptyParent reports whether a preview's environment has no variables yet. Only shared sets
// are read indirectly too, and merge rejects an empty one.
func (s *subscription) isEmptyParent(r *report) bool {
	return errors.Is(r.err, errNoVariables) && s.asked && !s.direct && (s.latest == nil || s.latest.content.absent)
}
