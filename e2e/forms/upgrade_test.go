//go:build accept && linux

package forms

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestEnableVersioning upgrades a mount with Vault's command while clients write to it and the
// leader stops. In full the mount has more secrets than fit into a transaction.
func TestEnableVersioning(t *testing.T) {
	program := harness.VaultProgram(t)
	t.Parallel()
	c := clienttest.Start(t, 3)
	nodes := []side{conclave(t, c, 0), conclave(t, c, 1), conclave(t, c, 2)}
	leader := slices.IndexFunc(nodes, func(n side) bool {
		return strings.Contains(n.do(t, request{"GET", "sys/leader", ""}).text, `"is_self":true`)
	})
	if leader < 0 {
		t.Fatal("no node leads")
	}
	via := nodes[(leader+1)%3]
	if a := via.do(t, request{"POST", "sys/mounts/old", `{"type":"kv"}`}); a.status != http.StatusNoContent {
		t.Fatal(a.text)
	}
	var next, plain, versioned atomic.Int64
	var stop atomic.Bool
	var acknowledged sync.Map
	var writers sync.WaitGroup
	end := func() { stop.Store(true); writers.Wait() }
	defer end()
	for range 16 {
		writers.Go(func() {
			for !stop.Load() {
				name := fmt.Sprint(next.Add(1))
				value, count := `{"a":"`+name+`"}`, &plain
				a := via.do(t, request{"POST", "old/" + name, value})
				if a.status == http.StatusNotFound {
					a, count = via.do(t, request{"POST", "old/data/" + name, `{"data":` + value + `}`}), &versioned
				}
				if a.status/100 == 2 {
					acknowledged.Store(name, true)
					count.Add(1)
				}
			}
		})
	}
	await := func(count *atomic.Int64, n int64) {
		testwait.Within(t, 5*time.Minute, func() error {
			if count.Load() < n {
				return errors.New("too few writes are acknowledged")
			}
			return nil
		})
	}
	await(&plain, int64(testsize.Rounds(5000, 100)))
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ca.pem"), c.Config.CA, 0o600); err != nil {
		t.Fatal(err)
	}
	x := exec.CommandContext(t.Context(), program, "kv", "enable-versioning", "old")
	x.Env = []string{"HOME=" + dir, "VAULT_ADDR=" + via.URL, "VAULT_TOKEN=" + via.Token, "VAULT_CACERT=" + filepath.Join(dir, "ca.pem")}
	if out, err := x.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.StopNode(leader)
	await(&versioned, versioned.Load()+50)
	end()
	for name := range acknowledged.Range {
		a := via.do(t, request{"GET", fmt.Sprint("old/data/", name), ""})
		if data, _ := a.fields["data"].(map[string]any); data["a"] != name {
			t.Fatalf("the secret %s reads as %d %s", name, a.status, a.text)
		}
	}
	t.Logf("%d writes before the upgrade and %d after it are there", plain.Load(), versioned.Load())
}
