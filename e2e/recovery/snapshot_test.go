//go:build accept && linux

package recovery

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestSnapshot saves a cluster of three nodes under load and restores it into an empty one.
func TestSnapshot(t *testing.T) {
	t.Parallel()
	a := harness.Start(t, harness.Options{})
	a.Run(`path "secret/data/*" { capabilities = ["read"] }`, "policy", "write", "dev", "-")
	a.Run("", "auth", "enable", "userpass")
	for _, name := range []string{"ann", "bob"} {
		a.Run(passwordHash(t), "write", "auth/userpass/users/"+name, "token_policies=dev", "password_hash=-")
	}
	token := strings.TrimSpace(a.Run("", "token", "create", "--policy", "dev", "--field", "token"))
	secrets := a.Client().KV("secret")
	n := testsize.Rounds(2000, 100)
	for i := range n {
		if _, err := secrets.Put(t.Context(), fmt.Sprintf("app/%d", i), client.Object(map[string]string{"n": fmt.Sprint(i)})); err != nil {
			t.Fatal(err)
		}
	}
	busy := load.Start(4, func(ctx context.Context, worker, i int) error {
		_, err := secrets.Put(ctx, fmt.Sprintf("load/%d/%d", worker, i%50), client.Object(map[string]string{"i": fmt.Sprint(i)}))
		return err
	})
	archive := filepath.Join(a.Dir, "monday.archive")
	began := time.Now()
	a.Run("", "operator", "snapshot", "save", archive)
	saving := time.Since(began)
	busy.Stop()
	if failures := busy.Failures(); len(failures) > 0 {
		t.Errorf("%d writes fail meanwhile: %v", len(failures), failures[0])
	}
	a.Run("", "delete", "auth/userpass/users/bob", "--yes")
	a.Run(token, "token", "revoke", "-")

	b := harness.Start(t, harness.Options{Nodes: 1})
	refuse(t, b, archive, strings.Join(a.Shares, "\n"))
	restore := []string{"operator", "snapshot", "restore", archive}
	for _, node := range a.Nodes {
		restore = append(restore, "--audit", filepath.Join(node.Dir, "audit"))
	}
	began = time.Now()
	if out := b.Run(strings.Join(a.Shares, "\n"), restore...); !strings.Contains(out, "repeated: delete auth/userpass/users/bob") {
		t.Errorf("the restore says %s", out)
	}
	took := time.Since(began)
	if _, err := b.Try(appPassword, "login", "--context", "ann", "--method", "userpass", "username=ann", "password=-"); err == nil {
		t.Error("somebody logs in before the confirmation")
	}
	b.Run("", "operator", "confirm", "--yes")

	restored := b.Client().KV("secret")
	for i := range n {
		got, err := restored.Get(t.Context(), fmt.Sprintf("app/%d", i))
		if err != nil || got.Version != 1 {
			t.Fatalf("the secret %d is %v, %v", i, got, err)
		}
	}
	for _, args := range [][]string{{"policy", "read", "dev"}, {"read", "auth/userpass/users/ann"}, {"kv", "get", "secret/app/7"}} {
		if before, after := a.Run("", args...), b.Run("", args...); before != after {
			t.Errorf("%v: %s\nis now\n%s", args, before, after)
		}
	}
	if out, err := b.Try("", "read", "auth/userpass/users/bob"); err == nil {
		t.Errorf("a user who was removed after the archive is back: %s", out)
	}
	config := b.Config()
	config.Token, config.Certificate, config.Key = token, nil, nil
	stranger, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	if _, err := stranger.KV("secret").Get(t.Context(), "app/7"); err == nil {
		t.Error("a token that was revoked after the archive counts")
	}
	if out, err := b.Try(strings.Join(a.Shares, "\n"), "operator", "snapshot", "restore", archive); err == nil || !strings.Contains(err.Error()+out, "the snapshot is from another cluster") {
		t.Errorf("a foreign archive into a cluster that holds data: %v %s", err, out)
	}
	harness.Report(t, "every path, version and policy equal, and who was shut out stays out",
		"%d secrets saved in %.2f s under load and restored in %.2f s with their rights; a removed user and a revoked token stay out", n, saving.Seconds(), took.Seconds())
}

// refuse gives a cluster files that are no whole archive.
func refuse(t *testing.T, c *harness.Cluster, archive, shares string) {
	whole, err := os.ReadFile(archive)
	if err != nil {
		t.Fatal(err)
	}
	flipped, newer := bytes.Clone(whole), bytes.Clone(whole)
	flipped[len(flipped)/2] ^= 1
	newer[len("conclave archive")+1]++
	packed := func(name string, size int64) []byte {
		var out bytes.Buffer
		z := gzip.NewWriter(&out)
		w := tar.NewWriter(z)
		_ = w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size})
		_, _ = w.Write(whole[:100])
		_ = z.Close()
		return out.Bytes()
	}
	for name, test := range map[string]struct {
		file []byte
		want string
	}{
		"torn":                 {whole[:len(whole)/2], "truncated"},
		"flipped":              {flipped, "damaged"},
		"newer":                {newer, "has format 3"},
		"outside":              {packed("../conclave/00000001", 100), "contains the unexpected file"},
		"larger than declared": {append(bytes.Clone(whole), "more"...), "unexpected data after"},
		"a huge part":          {packed("conclave/00000001", 1<<40), "a part has the invalid size"},
	} {
		file := filepath.Join(t.TempDir(), "archive")
		if err := os.WriteFile(file, test.file, 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := c.Try(shares, "operator", "snapshot", "restore", file); err == nil || !strings.Contains(out+err.Error(), test.want) {
			t.Errorf("%s: %v %s", name, err, out)
		}
	}
}
