//go:build accept && linux

package keys

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// speeds is what an archive of so many secrets costs.
type speeds struct {
	save, restore, stall time.Duration
}

func (s speeds) String() string {
	return fmt.Sprintf("saved in %.2f s, restored in %.2f s, longest write meanwhile %d ms", s.save.Seconds(), s.restore.Seconds(), s.stall.Milliseconds())
}

// TestArchiveSpeed measures an archive of many secrets, beside one of Vault's. Both keep them in a
// node of their own on the same disk, one after the other.
func TestArchiveSpeed(t *testing.T) {
	testsize.Bench(t)
	harness.VaultProgram(t)
	const secrets = 100_000
	ours := archiveOurs(t, secrets)
	harness.Figure(t, "one snapshot of 100,000 secrets on a single node under writes, then the same with Vault 2.0.1 on the same disk",
		"saved in 1 s, no write stalled over 200 ms, restored in 5 s", "%s; Vault: %s", ours, archiveVaults(t, harness.StartVault(t, 1), secrets))
}

func archiveOurs(t *testing.T, secrets int) (s speeds) {
	c := harness.Start(t, harness.Options{Nodes: 1})
	writes := load.NewWrites(c.Client().KV(""))
	fill := load.Start(64, writes.Do)
	testwait.Within(t, 20*time.Minute, func() error {
		if fill.Done() < secrets {
			return fmt.Errorf("%d of %d secrets are written", fill.Done(), secrets)
		}
		return nil
	})
	fill.Stop()
	file := filepath.Join(c.Dir, "archive")
	work := load.Start(4, writes.Do)
	s.save = lasts(func() { c.Run("", "operator", "snapshot", "save", file) })
	work.Stop()
	s.stall = work.Quantile(1)
	empty := harness.Start(t, harness.Options{Nodes: 1})
	s.restore = lasts(func() { empty.Run(strings.Join(c.Shares[:3], "\n")+"\n", "operator", "snapshot", "restore", file) })
	return s
}

func lasts(do func()) time.Duration {
	began := time.Now()
	do()
	return time.Since(began)
}

// archiveVaults does the same with a Vault that has Raft storage.
func archiveVaults(t *testing.T, v *harness.Vault, secrets int) (s speeds) {
	put := func(_ context.Context, worker, i int) error {
		path := fmt.Sprintf("secret/data/%d/%d", worker, i)
		return v.Call("POST", path, map[string]any{"data": map[string]string{"value": strings.Repeat(".", 256)}}, nil)
	}
	fill := load.Start(64, put)
	testwait.Within(t, 20*time.Minute, func() error {
		if fill.Done() < secrets {
			return fmt.Errorf("%d of %d secrets are written to Vault; %v", fill.Done(), secrets, fill.Failures())
		}
		return nil
	})
	fill.Stop()
	file := filepath.Join(v.Dir, "archive")
	work := load.Start(4, func(ctx context.Context, worker, i int) error { return put(ctx, 100+worker, i) })
	s.save = lasts(func() { v.Run("operator", "raft", "snapshot", "save", file) })
	work.Stop()
	s.stall = work.Quantile(1)
	s.restore = lasts(func() { v.Run("operator", "raft", "snapshot", "restore", file) })
	return s
}
