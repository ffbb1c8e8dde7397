//go:build accept && linux

package rotators

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
)

// fileIssuer accepts the values that name a file in the directory of its argument "keys".
const fileIssuer = `#!/usr/bin/env python3
import json, pathlib, sys
request = json.load(sys.stdin)
key = pathlib.Path(request["arguments"]["keys"], request["target"]["value"])
if sys.argv[1] == "issue":
    key.touch()
elif sys.argv[1] == "revoke":
    key.unlink(missing_ok=True)
else:
    print("accepted" if key.exists() else "rejected")
`

func TestAdminNeedsNoOperator(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	c.Lead.Run("write", "sys/services/web/shop", "environments=prod")
	keys, scripts := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{filepath.Join(keys, "first"): "", filepath.Join(scripts, "files"): fileIssuer} {
		if err := testfile.Write(name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	env := func(words string) []string { return strings.Fields("env " + words + " --app web/shop -e prod") }
	c.Lead.Input("first").Run(env("set KEY")...)
	c.Lead.Input(strings.Repeat("ab", 16)).Run(env("set SESSION")...)
	here := "rotate KEY --yes --here --scripts " + scripts
	for _, step := range []struct {
		command, want string
		fails         bool
	}{
		{here, "has no schedule", true},
		{"schedule KEY --yes --with flies", "--here --scripts", false},
		{here, `"flies"`, true},
		{"schedule KEY --yes --with files keys=" + keys + "/typo", "Saved", false},
		{here, "rotation has failed", true},
		{"schedule KEY --yes keys=" + keys, "Saved", false},
		{here, "--finish --here", true},
		{here + " --finish", "the old one is rejected", false},
		{"inspect KEY", "version 1 was rejected", false},
		{here + " --compromised", "version 2 was rejected", false},
		{"schedule SESSION --yes --with random --every 30d --previous OLD", "every 30d", false},
		{"rotate SESSION --yes", "has a new value", false},
		{"schedule SESSION --pause", "Paused", false},
		{"rotate SESSION --finish", "paused", false},
		{"schedule SESSION --stop", "Stopped", false},
	} {
		out, err := c.Lead.Try(env(step.command)...)
		if err != nil {
			out += err.Error()
		}
		if t.Log(step.command, "\n", out); (err != nil) != step.fails || !strings.Contains(out, step.want) {
			t.Fatalf("want %q", step.want)
		}
	}
	if left, _ := os.ReadDir(keys); len(left) != 1 || left[0].Name() != strings.TrimSpace(c.Lead.Run(env("get KEY")...)) {
		t.Errorf("the issuer has %d keys, or not the current one", len(left))
	}
}
