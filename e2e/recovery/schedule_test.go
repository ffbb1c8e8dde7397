//go:build accept && linux

package recovery

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/tests3"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type listed struct {
	Name    string    `json:"name"`
	Node    string    `json:"node"`
	Created time.Time `json:"created"`
}

func archives(c *harness.Cluster) (all []listed, err error) {
	text, err := c.Try("", "operator", "snapshot", "list", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(text), &all)
	}
	return all, err
}

func names(t *testing.T, directory string) (all []string) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return all
}

// A schedule goes on under load when the leader is killed, keeps as many archives as it should, and
// one of them restores.
func TestSchedule(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	directory := filepath.Join(c.Dir, "archives") // which all nodes share
	if err := os.Mkdir(directory, 0o700); err != nil {
		t.Fatal(err)
	}
	c.Run("", "mount", "enable", "load")
	writers := c.Client().KV("load")
	l := load.Start(4, paced(func(ctx context.Context, worker, i int) error {
		_, err := writers.Put(ctx, fmt.Sprintf("%d/%d", worker, i%1000), client.Object(map[string]string{"a": "value"}))
		return err
	}))
	defer l.Stop()
	c.Run("", "operator", "snapshot", "schedule", "set", "--every", "1s", "--keep", "4", "--dir", directory)
	first, err := archives(c)
	if err != nil || len(first) == 0 {
		t.Fatalf("after the schedule is set there is %v, %v", first, err)
	}
	goesOn := func(by func(listed) bool) {
		t.Helper()
		eventually(t, func() error {
			all, err := archives(c)
			if err != nil || len(all) < 4 || slices.ContainsFunc(all, func(a listed) bool { return a.Name == first[0].Name }) || !by(all[0]) {
				return fmt.Errorf("the archives are %v, %w", all, err)
			}
			return nil
		})
	}
	goesOn(func(listed) bool { return true })
	leader := c.Leader()
	leader.Kill()
	goesOn(func(a listed) bool { return a.Node != leader.ID })

	// Where archives cannot be written, an alarm says so until they can.
	away := directory + ".away"
	if err := os.Rename(directory, away); err != nil {
		t.Fatal(err)
	}
	alarm := func(want bool) {
		t.Helper()
		eventually(t, func() error {
			out, err := c.Try("", "operator", "status")
			if strings.Contains(out, "cannot keep snapshots in "+directory) != want {
				return fmt.Errorf("the status is %s, %w", out, err)
			}
			return nil
		})
	}
	alarm(true)
	if err := os.Rename(away, directory); err != nil {
		t.Fatal(err)
	}
	alarm(false)

	// A schedule with a bucket deletes the files, too, when they expire. The rehearsal downloads.
	store := tests3.Start(t, tests3.Settings{Versioned: true})
	flags := strings.Fields(storeFlags(t, store))
	l.Stop()
	c.Run("", append([]string{"operator", "snapshot", "schedule", "set", "--every", "1s", "--keep", "1", "--yes"}, flags...)...)
	eventually(t, func() error {
		if files := names(t, directory); len(files) > 0 {
			return fmt.Errorf("the directory still has %v", files)
		}
		return nil
	})
	c.Run("", append([]string{"operator", "snapshot", "schedule", "set", "--every", "1h"}, flags...)...)
	fetched := filepath.Join(c.Dir, "fetched.archive")
	c.Run("", "operator", "snapshot", "fetch", "--out", fetched)
	out := c.Run(strings.Join(c.Shares[:3], "\n"), "operator", "snapshot", "rehearse")
	if !strings.Contains(out, "Restored in") || !strings.Contains(out, store.URL) {
		t.Errorf("the rehearsal says %s", out)
	}
	t.Logf("%d writes succeeded; the rehearsal:\n%s", l.Done(), out)
	endRehearsal(t, c, fetched)
}

// endRehearsal ends a rehearsal while it waits for key shares. Nothing of it remains.
func endRehearsal(t *testing.T, c *harness.Cluster, archive string) {
	folder := t.TempDir()
	stdin, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = stdin.Close(), writer.Close() }()
	x := exec.Command(harness.Binary(t, harness.Build{}), "operator", "snapshot", "rehearse", archive)
	x.Env = append(c.Environment(), "TMPDIR="+folder)
	x.Stdin = stdin
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		if found, _ := filepath.Glob(folder + "/*/data/setup.sock"); len(found) == 0 {
			return fmt.Errorf("no node runs for the rehearsal")
		}
		return nil
	})
	_ = x.Process.Signal(syscall.SIGTERM)
	if err := x.Wait(); err == nil {
		t.Error("a rehearsal that was ended succeeds")
	}
	if left := names(t, folder); len(left) > 0 {
		t.Errorf("a rehearsal has left %v behind", left)
	}
}
