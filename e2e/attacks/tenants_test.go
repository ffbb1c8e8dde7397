//go:build linux

package attacks

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	scan "github.com/conclave-secrets/conclave/e2e/harness/canary"
)

// tenantCall makes a call of the generic method as anybody.
func tenantCall(t *testing.T, w *world, node int, who identity, path string, input map[string]any) (map[string]any, error) {
	t.Helper()
	text, err := json.Marshal(input)
	if err != nil {
		t.Fatal(err)
	}
	r, err := conclavev1.NewGenericClient(connect(t, w.api(node), who)).Call(soon(t), &conclavev1.CallRequest{Verb: "write", Path: path, Input: text})
	out := map[string]any{}
	if err == nil && len(r.Output) > 0 {
		err = json.Unmarshal(r.Output, &out)
	}
	return out, err
}

// Who may write everywhere neither makes the shares of a tenant nor seals it, and nobody opens it
// by guessing. Its shares are in no file and no log of any node, whether they were right or not.
func TestSharesOfATenant(t *testing.T) {
	w := newWorld(t, start(t, 3), 1)
	operator := w.asOperator(t)
	do := func(node int, who identity, path string, input map[string]any) map[string]any {
		t.Helper()
		out, err := tenantCall(t, w, node, who, path, input)
		if err != nil {
			t.Fatal(path, err)
		}
		return out
	}
	do(0, operator, "sys/namespaces/team", nil)
	everywhere := []*conclavev1.Grant{{Path: "*", Capabilities: []string{"read", "list", "write", "patch", "delete"}}}
	writer, _ := w.issue(&conclavev1.IssueCertificateRequest{Name: "writer", Role: conclavev1.Role_ROLE_CLIENT, Grants: everywhere})
	for _, path := range []string{"sys/namespaces-shares/team", "sys/namespaces-seal/team"} {
		_, err := tenantCall(t, w, 0, writer, path, nil)
		wants(t, "who may write everywhere at "+path, err, client.ErrDenied, "")
		_, err = tenantCall(t, w, 0, identity{}, path, nil)
		wants(t, "nobody at "+path, err, client.ErrUnauthenticated, "")
	}
	var shares []string
	made := do(0, operator, "sys/namespaces-shares/team", map[string]any{"shares": 3, "threshold": 2})
	do(0, operator, "sys/namespaces-shares/team", map[string]any{"confirmation": made["confirmation"]})
	for _, share := range made["shares"].([]any) {
		shares = append(shares, share.(string))
	}
	do(1, operator, "sys/namespaces-seal/team", nil)

	unseal := func(node int, share string) (map[string]any, error) {
		return tenantCall(t, w, node, identity{}, "sys/namespaces-unseal/team", map[string]any{"share": share})
	}
	if r, err := unseal(0, shares[0]); err != nil || r["progress"] != 1.0 {
		t.Fatalf("the first share: %v, %v", r, err)
	}
	groups := strings.Split(shares[1], "-")
	for i := 3; i < len(groups); i++ { // groups of another share, each with its check digit, may fit by chance: then the commitment does not
		guess := append(append(append([]string{}, groups[:i]...), strings.Split(shares[2], "-")[i]), groups[i+1:]...)
		if guess[i] == groups[i] {
			continue // the first tells the namespace
		}
		_, err := unseal(i%3, strings.Join(guess, "-"))
		wants(t, fmt.Sprintf("a share with another group %d", i-2), err, client.ErrInvalid, "")
	}
	_, err := unseal(2, string(w.Shares[0]))
	wants(t, "a share of the cluster", err, client.ErrInvalid, "another cluster or namespace")
	if r, err := unseal(2, shares[2]); err != nil || r["sealed"] != false {
		t.Fatalf("refused shares have cost the progress: %v, %v", r, err)
	}

	var parts []string // what a share consists of is as secret as all of it
	for _, share := range shares {
		parts = append(parts, share[len(share)-20:], share[30:50])
	}
	scanner := scan.New(parts...)
	hits := scanner.Text("logs", w.logs.String())
	files, err := scanner.Dir(w.dir, func(string) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	for _, hit := range append(hits, files...) {
		t.Error(hit)
	}
}
