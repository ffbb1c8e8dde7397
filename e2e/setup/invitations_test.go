//go:build accept && linux

package setup

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

const chosenPassword = "a-test-password"

func acceptInContext(t *testing.T, c *harness.Cluster, context, invitation string) (recoveryCodes []string) {
	t.Helper()
	login := exec.Command(harness.Binary(t, harness.Build{}), "login", "--context", context)
	login.Env = c.Environment()
	_, recoveryCodes = harness.AcceptInvitation(t, login, invitation, chosenPassword)
	return recoveryCodes
}

func TestInvitationWorksOnceAcrossNodes(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	c.Run("", "auth", "enable", "userpass")
	const path = "sys/enrollment/accept"
	invitation, begun := c.Run("", "auth", "invite", "sam"), new(conclavev1.AcceptInvitationResponse)
	c.GRPC().Must(t, "write", path, map[string]any{"token": invitation}, begun)
	callers := []harness.Caller{c.GRPC().At(c.Nodes[1]), c.HTTP(c.Nodes[2]).As("")}
	var responses [2]struct{ Accepted bool }
	var both sync.WaitGroup
	for i, caller := range callers {
		both.Go(func() {
			in := map[string]any{"token": invitation, "password": fmt.Sprint(chosenPassword, i), "passcode": harness.Passcode(begun.Totp.Secret)}
			if _, err := caller.Try(t.Context(), "write", path, in, &responses[i]); err != nil {
				t.Error(err)
			}
		})
	}
	if both.Wait(); responses[0] == responses[1] {
		t.Errorf("accepted: %v", responses)
	}
	for i, r := range responses { // as on a second laptop
		_, err := c.Try(fmt.Sprint(invitation, chosenPassword, i, "\n", begun.Totp.RecoveryCodes[i]), "login", "--context", "sam")
		if (err == nil) != r.Accepted || err != nil && !strings.Contains(err.Error(), "already used at") {
			t.Errorf("password %d was accepted: %v; its login: %v", i, r.Accepted, err)
		}
	}
}

func TestInvitedOperatorsRunTheCluster(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	run := func(line string) string { t.Helper(); return c.Run("", strings.Fields(line)...) }
	rejects := func(input, line, want string) {
		t.Helper()
		if _, err := c.Try(input, strings.Fields(line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	contexts := filepath.Join(c.Home(), ".config", "conclave")
	saved := func(name string) (config struct{ Key, Enrollment string }) {
		text, _ := os.ReadFile(filepath.Join(contexts, name+".json"))
		if err := json.Unmarshal(text, &config); err != nil {
			t.Fatal(err)
		}
		return config
	}
	run("auth enable userpass")
	invitation := run("auth invite ada --operator")
	rejects(invitation, "login", "replaces the key")
	rejects("", "login "+invitation, "paste the invitation")
	rejects(invitation[:200], "login --context ada", "copy it again")
	rejects(invitation+"short", "login --context ada", "at least 8")
	if err := os.WriteFile(filepath.Join(contexts, "other.json"), []byte(`{"addresses": ["127.0.0.1:1"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	rejects(invitation, "login --context other", "Verify its sender")
	codes := acceptInContext(t, c, "ada", invitation)
	acceptInContext(t, c, "ben", run("auth invite ben --operator"))

	// A crash before the certificate was saved leaves only the key.
	lost, file := saved("ada-ops"), filepath.Join(contexts, "ada-ops.json")
	if err := cmp.Or(os.Remove(file), os.WriteFile(file+"."+lost.Enrollment+".key", []byte(lost.Key), 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Run(invitation+chosenPassword+"\n"+codes[0], "login", "--context", "ada")
	if left, _ := filepath.Glob(filepath.Join(contexts, "*.key")); saved("ada-ops") != lost || len(left) > 0 {
		t.Errorf("the certificate was not saved again, or keys are left: %v", left)
	}

	run("team create web --admin ada --context ada-ops")
	rejects("", "team add web sam --role developer --env dev --invite --context ada", "--context ada-ops")
	rejects("", "team add web sam --role developer --env qa --invite --context ada-ops", "no environment")
	printed := strings.Fields(run("team add web sam --role developer --env dev --invite --context ada-ops"))
	acceptInContext(t, c, "sam", printed[len(printed)-1])
	run("team show web --context sam")
	rejects("", "team add web sam --role viewer --env dev --invite --context ada-ops", "omit --invite")

	// A new CA makes renewals due, so Ben's certificate is renewed while he approves.
	run("breakglass setup --approvers ada,ben --threshold 2 --yes --context ada-ops")
	ben := saved("ben-ops")
	run("operator ca rotate --context ada-ops")
	run("breakglass order alias=sam --do disable --incident INC-1 --reason test --yes --context ada-ops")
	run("approval approve --kind breakglass INC-1 --yes --context ben-ops")
	rejects("", "team show web --context sam", "break-glass order")
	if saved("ada-ops") == lost || saved("ben-ops") == ben {
		t.Error("an operator's certificate was not renewed")
	}
	run("operator ca finish --yes --context ben-ops")
	run("read sys/enrollment/self --context ada-ops")
}

func TestLostLaptopOfAnInvitedOperator(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	run := func(line string) string { t.Helper(); return c.Run("", strings.Fields(line)...) }
	says := func(input, line string, want ...string) string {
		t.Helper()
		command := exec.Command(harness.Binary(t, harness.Build{}), strings.Fields(line)...)
		command.Env, command.Stdin = c.Environment(), strings.NewReader(input)
		out, _ := command.CombinedOutput()
		for _, text := range want {
			if !strings.Contains(string(out), text) {
				t.Errorf("%s: want %q in:\n%s", line, text, out)
			}
		}
		return string(out)
	}
	serial := func(context string) string { return run("read sys/enrollment/self --field id --context " + context) }
	run("auth enable userpass")
	invitation := run("auth invite ada --operator")
	codes := acceptInContext(t, c, "ada", invitation)
	acceptInContext(t, c, "ben", run("auth invite ben --operator"))
	run("breakglass setup --approvers ada,ben --threshold 2 --yes")
	says("", "operator members --context ada", "add --context ada-ops")
	says(invitation+chosenPassword+"\n"+codes[0], "login --context desktop", "has no operator certificate")
	if out := says("", "operator members --context desktop", "permission denied"); strings.Contains(out, "--context") {
		t.Errorf("a context that does not exist is suggested: %s", out)
	}

	run("enroll token create web --policy default --context ada-ops")
	says("", "operator cert revoke --yes "+serial("ada-ops"), "logins of ada stay valid", "enroll token revoke")
	says("", "auth invite ada --operator --reset --context ben-ops", "break-glass approver", "--recover ada", "token revoke --path auth/userpass/users/ada")
	run("token revoke --path auth/userpass/users/ada --yes")
	says("", "whoami --context ada", "revoked")
	says("", "logout --context ben", "stays valid", "ben-ops")
}
