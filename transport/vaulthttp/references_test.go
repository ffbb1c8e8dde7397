package vaulthttp_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestBreakingATargetIsRejected(t *testing.T) {
	t.Parallel()
	const target, want = "secret/data/web/shared/dev/x", "web/orders (dev) would no longer start"
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	u.do("POST", "sys/services/web/orders", `{}`)
	u.do("POST", "sys/services/web/shared", `{}`)
	u.do("POST", target, `{"data": {"v": "1"}}`)
	u.do("POST", "sys/variables/web/orders/dev", `{"grant": true, "set": [{"name": "V", "reference": true, "value": "${secret/web/shared/dev/x#v}"}]}`)
	for method, body := range map[string]string{"POST": `{"data": {"other": "1"}}`, "DELETE": ""} {
		if status, out := u.do(method, target, body); status != http.StatusBadRequest || !strings.Contains(fmt.Sprint(out["errors"]), want) {
			t.Errorf("%s returns %d %v", method, status, out)
		}
	}
}
