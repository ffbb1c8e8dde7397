package journal

import (
	"path"
	"strings"

	"github.com/conclave-secrets/conclave/internal/reference"
)

// Subject names the object of a team's entry as its members know it.
func Subject(e *Entry) string {
	parts := strings.Split(e.Object, "/")
	isBelow := func(route string) bool { return strings.HasPrefix(e.Object, "sys/"+route+"/") }
	switch {
	case len(parts) >= 5 && (isBelow("apps") || isBelow("variables")):
		return partOfApp(parts[5:]) + appTitle(parts[2:5])
	case len(parts) == 4 && isBelow("services"):
		return "the service " + parts[2] + "/" + parts[3]
	case len(parts) == 4 && isBelow("teams"):
		return "the environments of " + e.Team
	case len(parts) == 3 && isBelow("teams"):
		return "the team " + e.Team
	case isBelow("findings"):
		return "the leak scan " + path.Base(e.Object)
	case isBelow("rotation"):
		return "the rotation of " + TitleOfPath(e.Team, e.Object)
	case isBelow("sharing"):
		return "a share of " + TitleOfPath(e.Team, e.Object)
	}
	return "the settings of " + TitleOfPath(e.Team, e.Object)
}

// partOfApp takes the segments of a route after its app.
func partOfApp(rest []string) string {
	if len(rest) == 0 {
		return ""
	}
	switch name := rest[min(1, len(rest)-1)]; rest[0] {
	case "rotations":
		return "the schedule of " + name + " in "
	case "identities":
		return "the login " + name + " of "
	case "credential":
		return "the login of "
	case "tokens":
		return "a service token of "
	case "cache":
		return "the offline cache of "
	}
	return "the settings of "
}

func appTitle(parts []string) string { return parts[0] + "/" + parts[1] + " (" + parts[2] + ")" }

// Title names a team's secret by its path in the mount: "web/shop (prod)" for the variables of an
// environment.
func Title(name string) string {
	switch parts := strings.Split(name, "/"); {
	case len(parts) < 4:
		return "the secret " + path.Base(name)
	case len(parts) == 4 && parts[3] == "config":
		return appTitle(parts)
	case len(parts) == 5 && parts[3] == reference.Previews:
		return "the preview " + parts[4] + " of " + appTitle(parts)
	default:
		return "the secret " + path.Base(name) + " of " + appTitle(parts)
	}
}

// TitleOfPath is Title for a path that begins with a mount or a route.
func TitleOfPath(team, whole string) string {
	if _, inside, found := strings.Cut(whole, "/"+team+"/"); found {
		return Title(team + "/" + inside)
	}
	return Title(path.Base(whole))
}
