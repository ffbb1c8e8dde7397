//go:build accept && linux

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// The methods have static keys, so no issuer is contacted.
func TestUpgradeCheckNamesUnboundJWTRoles(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Build{Commit: harness.NewestRelease}})
	keys := testca.New(t, "keys").PEM()
	c.Run("", "namespace", "create", "eu")
	c.Run("", "namespace", "create", "shop", "--namespace", "eu")
	isNamed := map[string]bool{}
	for _, m := range []struct {
		kind, path, issuer, namespace string
		isShared                      bool
	}{
		{"jwt", "github", "https://token.actions.githubusercontent.com", "", true},
		{"oidc", "google", "https://accounts.google.com", "eu/shop", true},
		{"jwt", "keys", "", "eu", true}, // only a token would tell
		{"jwt", "own", "https://127.0.0.1", "eu", false},
	} {
		at, scope := "auth/"+m.path, ""
		if m.namespace != "" {
			scope = " --namespace " + m.namespace
		}
		run := func(input, line string) { c.Run(input, strings.Fields(line+scope)...) }
		run("", "auth enable "+m.kind+" --path "+m.path)
		run(keys, "write "+at+"/config jwt_validation_pubkeys=- bound_issuer="+m.issuer)
		for name, bounds := range map[string]string{
			"audience": "", "glob": `bound_claims_type=glob bound_claims={"sub":"*"}`, "subject": "bound_subject=one", "claim": `bound_claims={"sub":"one"}`,
		} {
			run("", fmt.Sprintf("write %s/role/%s role_type=jwt user_claim=sub bound_audiences=conclave %s", at, name, bounds))
			isNamed["conclave read "+at+"/role/"+name+scope] = m.isShared && (name == "audience" || name == "glob")
		}
	}
	c.Run("", "auth", "enable", "jwt", "--path", "unconfigured")

	env := append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	out, err := shell(t, c.Dir, env, "conclave operator upgrade-check; test $? = 2")
	if err != nil || strings.Contains(out, "not checked") {
		t.Fatalf("%v:\n%s", err, out)
	}
	for command, want := range isNamed {
		if strings.Contains(out, command) != want {
			t.Errorf("want %v for %q in:\n%s", want, command, out)
		}
	}
}
