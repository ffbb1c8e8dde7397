package teams

// The roles of a team's members. Each includes the one before it.
const (
	Viewer    = "viewer"
	Developer = "developer"
	Admin     = "admin"
)

// RoleName is the name of a role's policy and of its group.
func RoleName(team, environment, role string) string {
	return "team." + team + "." + environment + "." + role
}
