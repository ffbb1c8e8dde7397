package cli

import (
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"

	"github.com/conclave-secrets/conclave/internal/teamwords"
)

// HasOnlyTeamRoles reports whether output should omit paths and policies, which the caller does not
// work with.
func HasOnlyTeamRoles(c *cobra.Command) bool {
	out, err := CallRoute(c, "read", "sys/internal/ui/permissions", new(conclavev1.PermissionsRequest), new(conclavev1.PermissionsResponse))
	return err == nil && out.GetOnlyTeamRoles()
}

// InTeamWords applies teamwords.Titles if the caller has only team roles.
func InTeamWords(c *cobra.Command, text string) string {
	if named := teamwords.Titles(text); named != text && HasOnlyTeamRoles(c) {
		return named
	}
	return text
}

// titles has a name such as "web/shop (dev)" for each secret with variables that the command uses.
var titles sync.Map

// NameSecret says which environment a secret stands for. The SDK and the agent know only its path.
func NameSecret(path, title string) { titles.Store(path, title) }

// withTitles replaces the paths that begin the parts of an error, and omits namespaces, for a
// caller who knows neither.
func withTitles(c *cobra.Command, text string) string {
	named := strings.Replace(text, "belongs to another namespace or to other people", "belongs to other people", 1)
	for path, title := range titles.Range {
		named = strings.ReplaceAll(named, path.(string)+": ", title.(string)+": ")
	}
	if named != text && (os.Getenv("CONCLAVE_SERVICE") != "" || HasOnlyTeamRoles(c)) {
		return named
	}
	return text
}
