//go:build linux

package web_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Targets had their owner's label and no link, the order stayed incomplete after their replacement,
// and no page showed the block.
func TestConsoleFollowsAnOrderToItsEnd(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1).withShop()
	w.write("secret/data/pay/stripe", fields{"data": fields{"password": "leaked-first"}})
	w.write("sys/policies/acl/pay", fields{"policy": allow("secret/data/pay/*", "read")})
	w.write("auth/userpass/users/eve", fields{"password": w.password, "token_policies": "pay"})
	eve := w.callAs(w.withToken(""), "write", "auth/userpass/login/eve", fields{"password": w.password})["entity_id"].(string)
	w.write("sys/breakglass/settings", fields{"threshold": 1, "approvers": []fields{{"name": pluck(w.read("sys/certificates")["certificates"], "name")[0]}}})

	entry, _ := w.local()
	operator := w.visitor(entry)
	operator.get(entry)
	operator.get("breakglass/new").submit("Preview", "selector", "path=secret/web/shop").shows("web/shop (dev)").follow("web/shop (dev)").shows("Variables")

	proposal := []string{"selector", "entity=" + eve, "incident", "INC-1", "reason", "A lost laptop"}
	plan := operator.get("breakglass/new").submit("Preview", proposal...).shows("userpass:eve", "secret/pay/stripe").hides("entity_" + eve)
	page := plan.submit("Propose order", proposal...).submit("Approve").Request.URL.String()
	await := func(text string) (d *document) {
		t.Helper()
		testwait.Eventually(t, func() error {
			if d = operator.get(page); !strings.Contains(d.text(), text) {
				return fmt.Errorf("the order lacks %q: %s", text, d.text())
			}
			return nil
		})
		return d
	}
	incomplete := await("INC-1Incomplete").shows("Left to you: 1 target", "Retry now")
	incomplete.follow("userpass:eve").shows("Blocked", "until the order is lifted")
	incomplete.follow("secret/pay/stripe").shows("password")
	operator.get("secrets/access?path=secret/pay/stripe").shows("Blocked")

	w.write("secret/data/pay/stripe", fields{"data": fields{"password": "replaced-second"}})
	await("INC-1Done").hides("Left to you").follow("Lift").submit("Propose to lift the order", "reason", "Found").submit("Approve")
	operator.get(page).hides("In force")
	operator.get("secrets/access?path=secret/pay/stripe").hides("Blocked")
}
