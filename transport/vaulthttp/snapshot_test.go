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
func (u *user) send(method, path string, body []byte) (int, []byte) {
	u.t.Helper()
	r, err := http.NewRequestWithContext(u.t.Context(), method, u.nodes[0]+path, bytes.NewReader(body))
	if err != nil {
		u.t.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", u.token)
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
