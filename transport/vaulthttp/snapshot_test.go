package vaulthttp_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// send makes a request whose body or answer is an archive.
func (u *user) send(method, path string, body []byte, namespace ...string) (int, []byte) {
	u.t.Helper()
	r, err := http.NewRequestWithContext(u.t.Context(), method, u.nodes[0]+path, bytes.NewReader(body))
	if err != nil {
		u.t.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", u.token)
	r.Header["X-Vault-Namespace"] = namespace
	answer, err := u.http.Do(r)
	if err != nil {
		u.t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		u.t.Fatal(err)
	}
	return answer.StatusCode, text
}

func TestArchivesOverHTTP(t *testing.T) {
	t.Parallel()
	c, other := clienttest.Start(t, 1), clienttest.Start(t, 1)
	u, stranger := newUser(t, c, c.RootToken), newUser(t, other, other.RootToken)
	u.do("POST", "secret/data/app", `{"data": {"a": "b"}}`)
	status, archive := u.send("GET", "sys/storage/raft/snapshot", nil)
	if status != 200 {
		t.Fatalf("saving answers %d %s", status, archive)
	}
	u.do("DELETE", "secret/metadata/app", "")
	if status, text := u.send("POST", "sys/storage/raft/snapshot", archive); status != 204 {
		t.Fatalf("restoring answers %d %s", status, text)
	}
	if _, answer := u.do("GET", "secret/data/app", ""); at(answer, "data.data.a") != "b" {
		t.Errorf("after it the secret is %v", answer)
	}
	if status, text := u.send("PUT", "sys/storage/raft/snapshot-force", archive[:len(archive)/2]); status != 400 {
		t.Errorf("half an archive: %d %s", status, text)
	}
	if status, text := stranger.send("PUT", "sys/storage/raft/snapshot-force", archive); status != 400 || !strings.Contains(string(text), "conclave operator snapshot restore FILE") {
		t.Errorf("an archive of another cluster: %d %s", status, text)
	}
}

func TestRestoreOverHTTPObeysItsNamespaceAndNamesOmissions(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	for _, namespace := range []string{"shop", "bank"} {
		u.do("POST", "sys/namespaces/"+namespace, `{}`)
		u.do("POST", namespace+"/sys/mounts/plain", `{"type": "kv"}`)
		u.do("POST", namespace+"/plain/db", `{"a": "saved"}`)
	}
	_, archive := u.send("GET", "sys/storage/raft/snapshot", nil)
	u.do("DELETE", "shop/plain/db", "")
	u.do("DELETE", "bank/plain/db", "")
	expect := func(shop, bank string) {
		t.Helper()
		for namespace, want := range map[string]string{"shop": shop, "bank": bank} {
			status, answer := u.do("GET", namespace+"/plain/db", "")
			if (status == 404) != (want == "") || want != "" && at(answer, "data.a") != want {
				t.Errorf("the secret of %s is %v, want %q", namespace, answer, want)
			}
		}
	}
	if status, text := u.send("POST", "shop/sys/storage/raft/snapshot", archive); status/100 != 4 {
		t.Errorf("a namespace in the path: %d %s", status, text)
	}
	expect("", "")
	if status, text := u.send("POST", "sys/storage/raft/snapshot", archive, "shop"); status != 204 {
		t.Errorf("a namespace in the header: %d %s", status, text)
	}
	expect("saved", "")
	u.do("POST", "shop/plain/db", `{"a": "only copy"}`)
	if status, text := u.send("POST", "sys/storage/raft/snapshot", archive); status != 400 || !strings.Contains(string(text), "shop/plain/db: it keeps no history") {
		t.Errorf("a restore that skips a secret: %d %s", status, text)
	}
	expect("only copy", "saved")
}
