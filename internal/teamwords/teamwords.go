// Package teamwords words the server's sentences for someone who has only team roles.
package teamwords

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// servicePath matches the variables of an environment or a preview, a field of another secret, and
// the secret of a scheduled variable.
var servicePath = lazyregexp.New(`[\w./-]+/([\w-]+/[\w-]+)/([\w-]+)/(?:config\b|previews/([\w.-]*\w)|(\w+#\w+|[A-Z][A-Z\d_]*\b))`)

// Titles replaces the paths of services' secrets with names such as "web/shop (dev)". The text must
// have no command that takes a path.
func Titles(text string) string {
	return servicePath.ReplaceAllStringFunc(text, func(path string) string {
		m := servicePath.FindStringSubmatch(path)
		if m[3] != "" {
			m[2] += ", preview " + m[3]
		}
		return strings.TrimSpace(m[1] + " (" + m[2] + ") " + strings.TrimSuffix(m[4], "#value"))
	})
}
