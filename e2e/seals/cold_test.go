//go:build accept && linux

package seals

import (
	"debug/elf"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func TestColdStartWithKeyFile(t *testing.T) {
	testsize.Alone(t)
	c := start(t, 3, map[string]string{"file": keyFile(t, "file")})
	c.says("operator status", "Cold start automatic, with file", "Seal file: working", "was not verified in the last 180 days")
	c.coldStart()
	c.awaitWorking()

	// One voter with a file is enough, also if another one wins the election.
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes[:2] {
		c.write(files(n, "file.*")[0], nil)
	}
	c.restartAll()
	c.serves()
	var audited []byte
	logs, _ := filepath.Glob(filepath.Join(c.Nodes[2].Dir, "audit", "*.jsonl"))
	for _, path := range logs {
		audited = append(audited, c.read(path)...)
	}
	if !strings.Contains(string(audited), "sys/seals/unsealed") {
		t.Error("the unseal is not in the audit log")
	}
}

func TestInitWithASealThatDoesNotWork(t *testing.T) {
	t.Parallel()
	kms := sealtest.NewKMS(t)
	c := &cluster{Cluster: harness.New(t, harness.Options{Nodes: 1}), t: t}
	c.configure(kms.Block("kms"))
	kms.Set(sealtest.Denying)
	for name, want := range map[string]string{"kms": "permission denied", "typo": "no seal with this name"} {
		_, err := c.Try("", "operator", "init", "--data-dir", c.Nodes[0].Dir, "--out", filepath.Join(t.TempDir(), "shares"), "--seal", name)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "was not initialized") {
			t.Fatalf("init with the seal %s: %v", name, err)
		}
	}
	kms.Set(sealtest.Working)
	c.Init("--seal", "kms")
	if !isReady(c.Nodes[0]) {
		t.Error("the node is not ready when init returns")
	}
}

func TestAnotherSealOpens(t *testing.T) {
	testsize.Alone(t)
	for name, mode := range map[string]sealtest.Mode{"hangs": sealtest.Hanging, "denies": sealtest.Denying, "garbles": sealtest.Garbling, "lies": sealtest.Lying} {
		t.Run(name, func(t *testing.T) {
			testsize.Alone(t)
			broken := sealtest.NewKMS(t)
			c := start(t, 1, map[string]string{"a": broken.Block("a"), "b": keyFile(t, "b")})
			broken.Set(mode)
			c.coldStart()
			c.says("operator status", "Cold start automatic, with b")
			if mode != sealtest.Hanging || !testsize.Short() { // a check waits for the seal
				c.says("operator seals check", "exit status 2", "Cold start automatic, with b")
			}
		})
	}
}

func TestAllSealsGone(t *testing.T) {
	t.Parallel()
	a, b := sealtest.NewKMS(t), sealtest.NewKMS(t)
	c := start(t, testsize.Rounds(3, 1), map[string]string{"a": a.Block("a"), "b": b.Block("b")})
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	c.Run("", "operator", "snapshot", "save", snapshot)
	a.Set(sealtest.Denying)
	b.Set(sealtest.Down)
	reasons := map[string]string{"a": "access denied", "b": "unavailable"}

	c.restartAll()
	c.staysSealed(reasons)
	c.says("status", "Seal a: access denied")
	if out, _ := c.Try("", "status"); strings.Contains(out, "127.0.0.1") {
		t.Errorf("a sealed node discloses the address of its KMS:\n%s", out)
	}
	c.Unseal()
	c.serves()
	c.says("operator status", "Cold start requires key shares", "cannot unseal itself after a cold start")

	restored := start(t, 1, nil)
	restored.must("delete", "secret/metadata/canary", nil)
	restored.Run(c.threshold(), "operator", "snapshot", "restore", snapshot, "--yes")
	restored.value = c.value
	restored.serves()
	restored.says("operator seals list", "has no seals")

	c.restartAll()
	c.staysSealed(reasons)
	b.Set(sealtest.Working)
	c.serves()
}

func TestOrderToSealWins(t *testing.T) {
	testsize.Alone(t)
	c := start(t, 3, map[string]string{"file": keyFile(t, "file")})
	absent := c.Others(c.Leader())[0]
	absent.Kill() // it keeps its file, and its own log lacks the order
	c.Seal()
	c.awaitNoFiles("*", c.Others(absent)...)
	c.restartAll()
	c.staysSealed(map[string]string{"file": "an operator sealed the cluster"})
	c.awaitNoFiles("*", c.Nodes...)
	c.staysSealed(nil)

	// The order is still in the logs, and must not destroy the new files when they are replayed.
	c.Unseal()
	c.awaitWorking()
	c.coldStart()
}

func TestRemovedNodeStaysSealed(t *testing.T) {
	t.Parallel()
	kms := sealtest.NewKMS(t)
	c := start(t, 3, map[string]string{"kms": kms.Block("kms")})
	leader := c.Leader()
	running, down := c.Others(leader)[0], c.Others(leader)[1]
	down.Kill()
	c.Run("", "operator", "remove", down.ID, "--yes")
	c.Run("", "operator", "remove", running.ID, "--yes")
	running.Kill()
	leader.Kill() // nobody tells them, and together they are a majority of the former cluster
	removed := []*harness.Node{running, down}
	for _, n := range removed {
		c.write(n.Log, nil)
		n.Start()
	}
	c.eventually(func() error {
		log := string(c.read(running.Log)) + string(c.read(down.Log))
		if !strings.Contains(log, "Election timeout reached") && !strings.Contains(log, `"msg":"elected"`) {
			return errors.New("no election has ended")
		}
		return nil
	})
	for _, n := range removed {
		if log := string(c.read(n.Log)); isReady(n) || strings.Contains(log, `"msg":"unsealed"`) {
			t.Errorf("the removed node %s is unsealed", n.ID)
		}
	}
}

func TestSealsChangeUnderLoad(t *testing.T) {
	testsize.Alone(t)
	c := start(t, 3, nil)
	kv, done := c.Client().KV("secret"), make(chan struct{})
	var load sync.WaitGroup
	stop := sync.OnceFunc(func() { close(done); load.Wait() })
	defer stop()
	load.Go(func() {
		for i := 0; ; i++ {
			if _, err := kv.Put(t.Context(), "load", client.Object(fields{"i": i})); err != nil {
				t.Errorf("a write has failed: %v", err)
				return
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	kms := sealtest.NewKMS(t)
	for name, block := range map[string]string{"kms": kms.Block("kms"), "file": keyFile(t, "file")} {
		for _, n := range c.Nodes[:2] {
			n.Configure(block)
		}
		c.says("operator seals add "+name, "n3: the node's configuration has no seal with this name")
		c.Nodes[2].Configure(block)
		c.Run("", "operator", "seals", "add", name)
		if _, err := c.Try(c.Shares[0]+"\n", "operator", "share", "submit", "seals"); err == nil || len(files(c.Nodes[0], name+".*")) > 0 {
			t.Fatalf("one share has added the seal: %v", err)
		}
		c.Run(c.Shares[1]+"\n", "operator", "share", "submit", "seals")
		c.awaitWorking()
	}
	c.Run("", "operator", "seals", "remove", "file", "--yes")
	c.awaitNoFiles("file.*", c.Nodes...)
	stop()
	c.coldStart()

	// A node that has missed a removal does not use the file that it still has.
	absent := c.Others(c.Leader())[0]
	absent.Kill()
	c.Run("", "operator", "seals", "remove", "kms", "--yes")
	c.restartAll()
	c.awaitNoFiles("*", c.Nodes...)
	c.staysSealed(nil)
}

func TestServerIsStatic(t *testing.T) {
	t.Parallel()
	f, err := elf.Open(harness.Binary(t, harness.Build{}))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if libraries, _ := f.ImportedLibraries(); len(libraries) > 0 || f.Section(".interp") != nil {
		t.Errorf("the server is linked dynamically: %v", libraries)
	}
}
