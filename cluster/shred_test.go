//go:build linux

package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// folders are where the nodes keep their data.
type folders map[string]string

func (f folders) option(cfg *cluster.Config) { f[cfg.ID] = cfg.Dir }

// with returns the files below a folder that have some bytes in them.
func with(t *testing.T, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if bytes.Contains(b, []byte(text)) {
			found = append(found, path)
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return found
}

const key = "the key of a namespace"

// shred deletes the record with the key and lets every node shred it, as core does.
func shred(t *testing.T, c *clustertest.Cluster, dirs folders) {
	t.Helper()
	deletion := c.Write(fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open("key")}}}).Revision
	for _, n := range c.Nodes {
		testwait.Eventually(t, func() error {
			if at := n.FSM.State().Index(); at < deletion {
				return fmt.Errorf("%s has applied %d of %d", n.ID, at, deletion)
			}
			return n.Shred(deletion)
		})
		if found := with(t, dirs[n.ID], key); len(found) > 0 {
			t.Errorf("%s still has the key in %q", n.ID, found)
		}
	}
}

// The record of a deletion says that no disk has the key any more.
func TestDestroyedKeysLeaveTheDisk(t *testing.T) {
	t.Parallel()
	dirs := folders{}
	c := clustertest.New(t, 3, dirs.option)
	for i := range 50 {
		c.Write(put(fmt.Sprint("before/", i), strings.Repeat("x", 5000)))
	}
	written := c.Write(put("key", key)).Revision
	for _, n := range c.Nodes {
		_, err := n.FSM.Wait(t.Context(), written)
		if err := errors.Join(err, n.Snapshot()); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 50 {
		c.Write(put(fmt.Sprint("after/", i), strings.Repeat("x", 5000)))
	}
	for _, n := range c.Nodes {
		if len(with(t, dirs[n.ID], key)) < 2 {
			t.Fatal("the key was never there")
		}
	}
	shred(t, c, dirs)
}

// The leader sends a snapshot with the key, and meanwhile the key is destroyed.
func TestDestroyedKeysLeaveReceivedSnapshots(t *testing.T) {
	t.Parallel()
	dirs := folders{}
	c := clustertest.New(t, 3, dirs.option, shortLog)
	away := c.Followers()[0]
	c.Stop(away)
	c.Write(put("key", strings.Repeat(key, 50_000))) // more than what follows can overwrite by chance
	for i := range 80 {
		c.Write(put(fmt.Sprint("x", i%10), strings.Repeat("x", 500)))
	}
	testwait.Eventually(t, func() error {
		if len(with(t, filepath.Join(dirs[c.Leader().ID], "snapshots"), key)) == 0 {
			return errors.New("no snapshot has the key")
		}
		return nil
	})
	release := c.Net.Hold(wiretest.Lane{To: away.ID, Protocol: wire.Snapshots, Kind: wiretest.Requests})
	c.Start(away)
	testwait.Eventually(t, func() error {
		if !c.Leader().SendsSnapshot(away.ID) {
			return errors.New("no snapshot is on its way")
		}
		return nil
	})
	c.Write(fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open("key")}}})
	release()
	shred(t, c, dirs)
}

// Raft never removes a snapshot that a crash has interrupted.
func TestUnfinishedSnapshotsAreRemovedAtStart(t *testing.T) {
	t.Parallel()
	dirs := folders{}
	c := clustertest.New(t, 1, dirs.option)
	n := c.Nodes[0]
	c.Kill(n)
	left := filepath.Join(dirs[n.ID], "snapshots", "2-5-1700000000000.tmp")
	if err := errors.Join(os.MkdirAll(left, 0o700), os.WriteFile(filepath.Join(left, "state.bin"), []byte(key), 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Start(n)
	c.Leader()
	if found := with(t, dirs[n.ID], key); len(found) > 0 {
		t.Errorf("the key is still in %q", found)
	}
}

// When the disk is full Raft gives a snapshot up, and left what it had written of it. So no later
// one had room.
func TestSnapshotGivesItsRoomBackOnAFullDisk(t *testing.T) {
	const limited = "CONCLAVE_TEST_LIMITED"
	if os.Getenv(limited) == "" {
		// The limit below is one of the whole process, and 'go test' writes files, too.
		alone := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
		alone.Env = append(os.Environ(), limited+"=1")
		if out, err := alone.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("PASS")) {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	dirs := folders{}
	c := clustertest.New(t, 1, dirs.option)
	n := c.Nodes[0]
	for i := range 8 {
		c.Write(put(fmt.Sprint("x", i), strings.Repeat("x", 1<<20)))
	}
	// The limit must not meet entries on their way from the journal into bolt. A stop moves them.
	c.Stop(n)
	c.Start(n)
	c.Write(put("x", "1"))
	// No file may become larger: writing fails in the same places as on a full disk.
	signal.Ignore(syscall.SIGXFSZ)
	defer signal.Reset(syscall.SIGXFSZ)
	var before unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_FSIZE, &before); err != nil {
		t.Fatal(err)
	}
	full := before
	full.Cur = 4 << 20
	if err := unix.Setrlimit(unix.RLIMIT_FSIZE, &full); err != nil {
		t.Fatal(err)
	}
	err := n.Snapshot()
	if failed := unix.Setrlimit(unix.RLIMIT_FSIZE, &before); failed != nil {
		t.Fatal(failed)
	}
	if err == nil {
		t.Fatal("the snapshot did not meet the limit")
	}
	if left, _ := os.ReadDir(filepath.Join(dirs[n.ID], "snapshots")); len(left) > 0 {
		t.Errorf("%v is left of a snapshot that failed", left)
	}
	if err := n.Snapshot(); err != nil {
		t.Errorf("with room again: %v", err)
	}
}
