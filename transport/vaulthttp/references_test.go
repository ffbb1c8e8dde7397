package vaulthttp_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestBreakingATargetWarnsAndKeepsTheStatus(t *testing.T) {
	t.Parallel()
	const target, want = "secret/data/web/shared/dev/x", "web/orders (dev) can no longer start"
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	u.do("POST", "sys/services/web/orders", `{}`)
	u.do("POST", "sys/services/web/shared", `{}`)
	u.do("POST", target, `{"data": {"v": "1"}}`)
	u.do("POST", "sys/variables/web/orders/dev", `{"grant": true, "set": [{"name": "V", "reference": true, "value": "${secret/web/shared/dev/x#v}"}]}`)
	if _, out := u.do("POST", target, `{"data": {"other": "1"}}`); !strings.Contains(fmt.Sprint(out["warnings"]), want) {
		t.Errorf("removing the field returns %v", out)
	}
	u.do("POST", target, `{"data": {"v": "2"}}`)
	u.warnsInHeader(t, "DELETE", target, "", want)
}

func (u *user) warnsInHeader(t *testing.T, method, at, body, want string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, u.nodes[0]+at, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", u.token)
	out, err := u.http.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	if _ = out.Body.Close(); out.StatusCode != http.StatusNoContent || !strings.Contains(out.Header.Get("X-Conclave-Warning"), want) {
		t.Errorf("%s %s returns %d %v", method, at, out.StatusCode, out.Header)
	}
}
