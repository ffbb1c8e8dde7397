package teams

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
)

// The roles of a team's members. Each includes the one before it.
const (
	Viewer    = "viewer"
	Developer = "developer"
	Admin     = "admin"
)

// InvitePolicy lets the operators' everyday logins invite people. Setup writes it.
const InvitePolicy = "invite-people"

// RoleName is the name of a role's policy and of its group.
func RoleName(team, environment, role string) string {
	return "team." + team + "." + environment + "." + role
}

// IsRole reports whether a policy is a role of an existing team. A limited role ends with an ID.
func IsRole(v *state.View, policy string) bool {
	parts := strings.Split(policy, ".")
	if len(parts) != 4 && (len(parts) != 5 || len(parts[4]) != len(state.NewID())) || parts[0] != "team" {
		return false
	}
	t, _ := Find(v, parts[1])
	return slices.Contains(t.Environments, parts[2]) && slices.Contains([]string{Viewer, Developer, Admin}, parts[3])
}

// AppsPrefix begins the records of apps, OWNER/NAME/ENVIRONMENT.
const AppsPrefix = "core/apps/"

// IsAppPolicy reports whether a policy is that of an existing app.
func IsAppPolicy(v *state.View, policy string) bool {
	id, ok := strings.CutPrefix(policy, "app.")
	return ok && v.Index(AppsPrefix+strings.ReplaceAll(id, ".", "/")) != nil
}
