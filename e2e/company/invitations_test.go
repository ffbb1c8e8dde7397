//go:build accept && linux

package company

import (
	"errors"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// login read only the first line of an invitation, and knew only the cluster that had issued it.
func TestQuotedInvitationFollowsAFailover(t *testing.T) {
	t.Parallel()
	east, west := harness.Start(t, harness.Options{Nodes: 1}), harness.Start(t, harness.Options{Nodes: 1})
	east.Run("", "auth", "enable", "userpass")
	invitation := strings.TrimSpace(east.Run("", "auth", "invite", "sam"))
	west.Run(east.PairingToken(), "operator", "dr", "follow")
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

// The context renewed its certificate at the new primary, and the former one rejected the renewal.
func TestInvitedOperatorCanRejoinAFencedCluster(t *testing.T) {
	t.Parallel()
	east, west := harness.Start(t, harness.Options{Nodes: 1}), harness.Start(t, harness.Options{Nodes: 1})
	east.Run("", "auth", "enable", "userpass")
	west.Run(east.PairingToken(), "operator", "dr", "follow")
	login := exec.CommandContext(t.Context(), harness.Binary(t, harness.Build{}), "login", "--context", "ada", "--timeout", "2m")
	login.Env = east.Environment()
	harness.AcceptInvitation(t, login, strings.TrimSpace(east.Run("", "auth", "invite", "ada", "--operator")), "violet sofa in the rain")
	asOperator := func(args ...string) string { return east.Run("", append(args, "--context", "ada-ops")...) }
	awaitCopy(t, west)
	asOperator("mount", "list") // the context learns the pair
	awaitCertificates := func(pattern string) {
		testwait.Eventually(t, func() error {
			asOperator("mount", "list")
			if list := west.Run("", "read", "sys/certificates", "-o", "json"); !regexp.MustCompile(pattern).MatchString(list) {
				return errors.New(list)
			}
			return nil
		})
	}
	awaitCertificates(`"ada"`)

	promote(west, "--force")
	awaitStatus(t, east, "fenced")
	for range 3 {
		asOperator("mount", "list")
	}
	asOperator("operator", "dr", "follow", "--discard")
	awaitCertificates(`"renewals":\s*\[\s*\{`)
}
