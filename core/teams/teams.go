// Package teams lets apps and labels find the teams that lifecycle/team manages.
package teams

import (
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// Prefix begins the record of each team, by its name. Index.Owner is the path of its KV mount, and
// Index.Description has its environments, separated by spaces. Index.Sensitivity is shortLived
// or empty.
const Prefix = "core/teams/"

// Team is what the index says about a team.
type Team struct {
	Mount        string
	Environments []string
	// ShortLived lets members use the roles TEAM.ENVIRONMENT.* that issue credentials.
	ShortLived bool
}

const shortLived = "short-lived"

// Index returns the index of the team's record.
func (t Team) Index() engine.Index {
	x := engine.Index{Owner: t.Mount, Description: strings.Join(t.Environments, " ")}
	if t.ShortLived {
		x.Sensitivity = shortLived
	}
	return x
}

// Find reports whether a team exists.
func Find(v *state.View, name string) (Team, bool) {
	x := v.Index(Prefix + name)
	if x == nil {
		return Team{}, false
	}
	return FromIndex(x), true
}

// FromIndex is the inverse of Team.Index.
func FromIndex(x *engine.Index) Team {
	return Team{x.Owner, strings.Fields(x.Description), x.Sensitivity == shortLived}
}

// IsShortLived reports whether a path ends with a role of a team that has opted in.
func IsShortLived(v *state.View, at string) bool {
	parts := strings.SplitN(path.Base(at), ".", 3)
	t, _ := Find(v, parts[0])
	return t.ShortLived && len(parts) == 3 && slices.Contains(t.Environments, parts[1])
}

// Removal declares a route that works on a full disk, but not for a quarantined caller, who could
// remove the approvers of the order or lock out a service.
func Removal(r engine.Route) engine.Route {
	return r.WithAccess(impact.Either).Narrowed(func(*engine.Call, proto.Message) impact.Access { return impact.Withdraws })
}
