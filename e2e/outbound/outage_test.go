//go:build accept && linux

package outbound

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// The cause of a failed login was neither in the response nor in the log.
func TestLogNamesTheProxy(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusProxyAuthRequired) }))
	defer proxy.Close()
	w := &world{t: t, Cluster: harness.Start(t, harness.Options{Nodes: 1, Configure: func(n *harness.Node) {
		n.Configure(fmt.Sprintf("outbound_proxy {\nurl = %q\nresolves = [\"localhost\"]\n}", proxy.URL))
	}})}
	w.run("auth enable kubernetes")
	w.run("write auth/kubernetes/config disable_local_ca_jwt=true kubernetes_host=" + strings.Replace(proxy.URL, "http://127.0.0.1", "https://localhost", 1))
	w.run("write auth/kubernetes/role/app audience=conclave bound_service_account_names=app bound_service_account_namespaces=prod")
	login := strings.NewReader(`{"role": "app", "jwt": "e30.e30.e30"}`)
	_ = must(w.client().Do(must(http.NewRequestWithContext(t.Context(), http.MethodPost, w.Nodes[0].HTTP()+"/v1/auth/kubernetes/login", login)))).Body.Close()
	w.await("the log", func() bool {
		return bytes.Contains(must(os.ReadFile(w.Nodes[0].Log)), []byte("check outbound_proxy.username"))
	})
}
