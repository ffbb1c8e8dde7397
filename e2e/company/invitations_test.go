//go:build accept && linux

package company

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// login read only the first line of an invitation, and knew only the cluster that had issued it.
func TestQuotedInvitationFollowsAFailover(t *testing.T) {
	t.Parallel()
	east, west := harness.Start(t, harness.Options{Nodes: 1}), harness.Start(t, harness.Options{Nodes: 1})
	east.Run("", "auth", "enable", "userpass")
	invitation := strings.TrimSpace(east.Run("", "auth", "invite", "sam"))
	west.Run(east.Run("", "operator", "dr", "token"), "operator", "dr", "follow")
	awaitCopy(t, west)
	promote(west)
	awaitCopy(t, east)

	wrapped := regexp.MustCompile(`.{76}`).ReplaceAllString(invitation, "$0\r\n> ")
	login := exec.CommandContext(t.Context(), harness.Binary(t, harness.Build{}), "login", "--context", "sam", "--timeout", "2m")
	login.Env = east.Environment()
	harness.AcceptInvitation(t, login, "Hi Sam,\n> ```\n> sam  "+wrapped+"\n> ```", "violet sofa in the rain")
	if out := east.Run("", "whoami", "--context", "sam"); !strings.Contains(out, "sam") {
		t.Errorf("the new context belongs to:\n%s", out)
	}
}
