package teams

import (
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Fence changes when something is created under an environment that its team does not have. A scan
// is not guarded, so adding that environment could otherwise miss it.
const Fence = "core/teams-fence"

// Claim returns the team and environment whose roles would cover a record, going by its name: a
// secret, an app, a role of an engine, or a scan source. They are empty for other records.
func Claim(record string) (team, environment string) {
	id, name, _ := strings.Cut(record, "/")
	directory, last := path.Split(name)
	if app, isApp := strings.CutPrefix(record, AppsPrefix); isApp {
		id, name = "", app
	}
	switch {
	case id != "core" && strings.Count(name, "/") >= 2:
		team, name, _ = strings.Cut(name, "/")
		_, name, _ = strings.Cut(name, "/")
		environment, _, _ = strings.Cut(name, "/")
		return team, strings.TrimSuffix(environment, ".scripts")
	case directory == "findings/sources/":
		return firstTwo(last, "_")
	case strings.HasSuffix(directory, "role/"), strings.HasSuffix(directory, "roles/"):
		return firstTwo(last, ".")
	}
	return "", ""
}

// Of returns the existing team and environment that a record belongs to by its name, or that of a
// path which issues a role's credentials. It supplies no labels, because those select what policies
// allow and what syncs export.
func Of(v *state.View, record string) (team, environment string) {
	team, environment = Claim(record)
	if directory, name := path.Split(record); team == "" && (strings.HasSuffix(directory, "creds/") || strings.HasSuffix(directory, "cred/")) {
		team, environment = ClaimRole(name)
	}
	if t, _ := Find(v, team); !slices.Contains(t.Environments, environment) {
		return "", ""
	}
	return team, environment
}

// ClaimRole is Claim for the name of an engine's role, TEAM.ENVIRONMENT.NAME.
func ClaimRole(name string) (team, environment string) { return firstTwo(name, ".") }

func firstTwo(name, separator string) (first, second string) {
	if parts := strings.SplitN(name, separator, 3); len(parts) == 3 {
		return parts[0], parts[1]
	}
	return "", ""
}

// FenceClaims changes Fence if a transaction requires that.
func FenceClaims(tx *state.Tx) {
	for key := range tx.Written() {
		name, environment := Claim(key.Path)
		if name == "" || key.Namespace != tx.View.Namespace() || tx.View.RevisionOf(key.Path) != 0 {
			continue
		}
		if t, exists := Find(tx.View, name); exists && !slices.Contains(t.Environments, environment) {
			tx.Put(Fence, new(engine.Record))
			return
		}
	}
}
