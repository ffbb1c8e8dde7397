package testguide

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/advice"
)

// UnitScript returns a Bash script that does what systemd would do to start a service, with all its
// paths below root. It fails the test for a setting that it does not know.
func UnitScript(t testing.TB, unit, root string) string {
	t.Helper()
	paths := strings.NewReplacer(
		"%d", root+"/credentials", "%S", root+"/state", "%t", root+"/run",
		"/etc/credstore", root+"/credstore", "/run/spiffe", root+"/spiffe", "/usr/local/bin", root+"/bin",
	)
	script := "mkdir -p " + advice.Quote(root+"/credentials") + "\n"
	for line := range strings.Lines(unit) {
		key, raw, _ := strings.Cut(strings.TrimSpace(line), "=")
		value := paths.Replace(raw)
		switch key {
		case "LoadCredential":
			name, file, _ := strings.Cut(value, ":")
			script += fmt.Sprintf("cp %s %s\n", advice.Quote(file), advice.Quote(root+"/credentials/"+name))
		case "SetCredential":
			name, text, _ := strings.Cut(raw, ":")
			script += fmt.Sprintf("printf %%b %s >%s\n", advice.Quote(text), advice.Quote(root+"/credentials/"+name))
		case "StateDirectory":
			script += "mkdir -p " + advice.Quote(root+"/state/"+value) + "\n"
		case "RuntimeDirectory":
			script += "mkdir -p " + advice.Quote(root+"/run/"+value) + "\n"
		case "Environment":
			script += "export " + words(value) + "\n"
		case "ExecStartPre":
			script += words(value) + "\n"
		case "ExecStart":
			script += "exec " + words(value) + "\n"
		case "", "[Unit]", "[Service]", "[Install]", "Description", "Wants", "After", "WantedBy", "Restart", "RestartSec", "ExecStopPost",
			"User", "DynamicUser", "StateDirectoryMode", "RuntimeDirectoryMode":
		default:
			if !strings.HasPrefix(key, "#") {
				t.Fatalf("the unit has the unknown setting %q", key)
			}
		}
	}
	return script
}

func words(text string) string {
	all := strings.Fields(text)
	for i := range all {
		all[i] = advice.Quote(all[i])
	}
	return strings.Join(all, " ")
}
