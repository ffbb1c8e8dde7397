package follower

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"testing"
)

// answersChecks asks what a load balancer asks, and what an orchestrator does.
func (s local) answersChecks(query string, code int, mode string) {
	s.t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.config.CA)
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, DisableKeepAlives: true}}
	get := func(url string) (code int, body answer) {
		r, err := h.Get(url)
		if err != nil {
			s.t.Fatal(err)
		}
		defer r.Body.Close()
		_ = json.NewDecoder(r.Body).Decode(&body) // /readyz answers in text
		return r.StatusCode, body
	}
	if got, body := get(s.cluster.Vault[0] + "/v1/sys/health" + query); got != code || body.text("replication_dr_mode") != mode {
		s.t.Errorf("sys/health%s: %d, %v; want %d, %s", query, got, body, code, mode)
	}
	got, body := get(s.cluster.Vault[0] + "/v1/sys/replication/status")
	data, _ := body["data"].(fields)
	if dr, _ := data["dr"].(fields); got != http.StatusOK || dr["mode"] != mode {
		s.t.Errorf("sys/replication/status: %d, %v; want the mode %s", got, body, mode)
	}
	if got, _ := get("http://" + s.cluster.Telemetry(0) + "/readyz"); got != http.StatusOK {
		s.t.Errorf("/readyz: %d", got)
	}
}

// Load balancers sent clients to a follower and to a fenced cluster, which answered 200. And
// sys/replication/status had a fixed answer.
func TestHealthTellsTheRole(t *testing.T) {
	a, b, _ := paired(t)
	a.answersChecks("", http.StatusOK, "primary")
	b.answersChecks("", 472, "secondary")
	b.answersChecks("?drsecondarycode=299", 299, "secondary")
	b.promote(true)
	a.becomes("fenced")
	a.answersChecks("", 472, "secondary")
	b.answersChecks("?drsecondarycode=299", http.StatusOK, "primary")
}
