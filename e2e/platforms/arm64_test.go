//go:build accept && linux

package platforms

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestARM64NodeJoins(t *testing.T) {
	testsize.FullOnly(t, "it needs qemu-user and a build for arm64")
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 2})
	c.Run("", "mount", "enable", "pki", "--type", "pki")
	c.Run("", "kv", "put", "secret/old", "by=amd64")
	compareDigests(t, c) // the new node then starts from a snapshot

	arm := c.Add(harness.Build{ARM64: true})
	c.Run(c.Run("", "operator", "join-token", arm.ID), "operator", "join", "--data-dir", arm.Dir)
	c.AwaitReady()
	c.AwaitVoters()
	c.Run("", "kv", "put", "secret/new", "by=amd64")
	testwait.Eventually(t, func() error {
		if c.Leader() == arm {
			return nil
		}
		_, err := c.Try("", "operator", "transfer", arm.ID)
		return errors.Join(errors.New("the arm64 node is not the leader"), err)
	})
	c.CommandEnv = []string{"CONCLAVE_ADDR=" + arm.API()}
	c.Run("", "kv", "put", "secret/arm", "by=arm64")
	compareDigests(t, c)

	arm.Kill()
	arm.Start()
	c.AwaitReady()
	for _, n := range c.Nodes {
		c.CommandEnv = []string{"CONCLAVE_ADDR=" + n.API()}
		for path, want := range map[string]string{"secret/old": `"amd64"`, "secret/new": `"amd64"`, "secret/arm": `"arm64"`} {
			if got := c.Run("", "kv", "get", path, "-o", "json"); !strings.Contains(got, want) {
				t.Errorf("%s reads %s as %s", n.ID, path, got)
			}
		}
	}
}

// compareDigests destroys a key, which makes each node write Raft snapshots of its own state, and
// compares those.
func compareDigests(t *testing.T, c *harness.Cluster) {
	t.Helper()
	testwait.Within(t, 10*time.Minute, func() error {
		before, _ := newestDigest(c.Nodes[0])
		c.Run("", "write", "pki/root/generate/internal", "common_name=example.com", "key_type=ec")
		c.Run("", "delete", "pki/root", "--yes")
		indexes, digests := map[uint64]bool{}, map[string][]string{}
		for _, n := range c.Nodes {
			testwait.Within(t, 3*time.Minute, func() error {
				index, digest := newestDigest(n)
				if index <= before {
					return fmt.Errorf("%s has no valid snapshot after entry %d", n.ID, before)
				}
				indexes[index], digests[digest] = true, append(digests[digest], n.ID)
				return nil
			})
		}
		if len(indexes) > 1 {
			return fmt.Errorf("a job has written between the snapshots: %v", indexes)
		}
		if len(digests) > 1 {
			t.Fatalf("the states differ: %v", digests)
		}
		t.Log(digests)
		return nil
	})
}

// newestDigest reads the header of a node's newest valid Raft snapshot. The index is 0 if there is
// none.
func newestDigest(n *harness.Node) (index uint64, digest string) {
	files, _ := filepath.Glob(filepath.Join(n.Dir, "raft/snapshots/*[0-9]/state.bin"))
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		if _, err := fsm.ScanSnapshot(bytes.NewReader(b), func(fsm.Name, fsm.Record) error { return nil }); err != nil {
			continue
		}
		if at := binary.BigEndian.Uint64(b[16:]); at > index { // fsm/snapshot.go has the layout
			index, digest = at, hex.EncodeToString(b[32:64])
		}
	}
	return index, digest
}
