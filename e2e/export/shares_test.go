//go:build accept && linux

package export

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

func TestBadInputLeavesNoOutput(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	file := save(t, c)
	rejects(t, "only 2 of 3 key shares", file, c.Shares[:2])
	rejects(t, "already", file, []string{c.Shares[0], c.Shares[1], c.Shares[0]})
	rejects(t, "a recipient must start with", file, c.Shares, "--recipient", "alice")
	rejects(t, "already exists", file, c.Shares, "--out", file)
	whole := must(os.ReadFile(file))
	flipped := func(at int) []byte { b := slices.Clone(whole); b[at] ^= 1; return b }
	// Only the key shares reveal a change of the time, at 25, or of the final MAC.
	for _, damaged := range [][]byte{nil, whole[:len(whole)/2], whole[:len(whole)-1], append(slices.Clone(whole), 0), flipped(25), flipped(len(whole) / 2), flipped(len(whole) - 1)} {
		other := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(other, damaged, 0o600); err != nil {
			t.Fatal(err)
		}
		rejects(t, "snapshot", other, c.Shares)
	}
	must(export(t, file, c.Shares[2:]))
}

func TestNamespacesNeedTheirOwnShares(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	root, shares := c.HTTP(c.Nodes[0]), map[string][]string{}
	all := []string{"plain", "open", "hr", "hr/inner", "hr/inner/pay"}
	for _, path := range all {
		parent, name := filepath.Split(path)
		root.In(parent).Must(t, "write", "sys/namespaces/"+name, fields{})
		root.In(path).Must(t, "write", "sys/mounts/kv", fields{"type": "kv-v2"})
		root.In(path).Must(t, "write", "kv/data/a", fields{"data": fields{"value": "in " + path + "."}})
		if name != "plain" && name != "inner" {
			var made struct {
				Shares       []string
				Confirmation string
			}
			root.In(parent).Must(t, "write", "sys/namespaces-shares/"+name, fields{"shares": 2, "threshold": 2}, &made)
			root.In(parent).Must(t, "write", "sys/namespaces-shares/"+name, fields{"confirmation": made.Confirmation})
			shares[name] = made.Shares
		}
	}
	fill(t, c.GRPC().In("hr").SDK, "kv", 0, 600) // a large namespace is unsealed in steps
	root.In("hr/inner").Must(t, "write", "sys/namespaces-seal/pay", fields{})
	root.Must(t, "write", "sys/namespaces-seal/hr", fields{})
	root.Must(t, "write", "sys/mounts/pki", fields{"type": "pki"})
	root.Must(t, "write", "pki/root/generate/internal", fields{"common_name": "Root", "key_type": "ec"})
	file, cluster := save(t, c), c.Shares[:3]

	check := func(r *result, included []string, listed ...string) {
		t.Helper()
		for _, path := range all {
			if has := strings.Contains(r.text, "in "+path+"."); has != slices.Contains(included, path) {
				t.Errorf("the secret of %s is exported: %t", path, has)
			}
			if strings.Contains(r.omitted[path], "own key shares") != slices.Contains(listed, path) {
				t.Errorf("the omissions of %s are %q", path, r.omitted[path])
			}
		}
	}
	const include = "--include-namespace"
	rejects(t, "--include-namespace); to accept that, add --allow-incomplete", file, cluster, "--allow-incomplete=false", "--include-non-exportable")
	check(must(export(t, file, cluster)), all[:1], "open", "hr")
	check(must(export(t, file, slices.Concat(cluster, shares["hr"]), include, "hr/")), []string{"plain", "hr", "hr/inner"}, "open", "hr/inner/pay")
	r := must(export(t, file, slices.Concat(cluster, shares["open"], shares["hr"], shares["pay"]), include, "open", include, "hr", include, "hr/inner/pay"))
	if check(r, all); strings.Count(r.text, `"data/bulk/`) != 600 {
		t.Error("secrets of the sealed namespace are missing")
	}
	rejects(t, "only 1 of 2", file, slices.Concat(cluster, shares["hr"][:1]), include, "hr")
	rejects(t, `namespace "open"`, file, slices.Concat(cluster, shares["hr"]), include, "open")
	rejects(t, `namespace "hr"`, file, c.Shares, include, "hr")
	rejects(t, "include the parent first", file, slices.Concat(cluster, shares["pay"]), include, "hr/inner/pay")
	rejects(t, "no such namespace", file, cluster, include, "plain/typo")

	// In a new cluster, the shares stay bound to the old one, whose keyring encrypts sealed
	// records.
	restored := harness.Start(t, harness.Options{Nodes: 1, Shares: 2, Threshold: 2})
	restored.Run(strings.Join(cluster, "\n"), "operator", "snapshot", "restore", file)
	file = save(t, restored)
	after := must(export(t, file, slices.Concat(restored.Shares, shares["open"]), include, "open"))
	if check(after, all[:2], "hr"); r.omitted["pki"] != "" || !strings.Contains(after.omitted["pki"], "may have lost") {
		t.Errorf("the omissions of a CA are %q before the restore, and %q after it", r.omitted["pki"], after.omitted["pki"])
	}
	rejects(t, "unseal it once", file, slices.Concat(restored.Shares, shares["hr"]), include, "hr")
}

func fill(t *testing.T, sdk *client.Client, mount string, from, to int) {
	for ; from < to; from += 100 {
		batch := new(client.Batch)
		for i := range 100 {
			batch.Put(fmt.Sprint("bulk/", from+i), client.Bytes(fmt.Appendf(nil, "%0200d", from+i)))
		}
		must(sdk.KV(mount).BatchWrite(t.Context(), batch))
	}
}
