//go:build linux

package attacks

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
)

// runs starts a node on a data directory, and returns why it ends.
func runs(t testing.TB, id, dir string, logs *journal) (ended <-chan error, stop func()) {
	t.Helper()
	a := clienttest.Addresses(1)[0]
	config := &server.Config{NodeID: id, DataDir: dir, Advertise: a.Host, Listen: &a.Listen}
	if err := config.Check(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx, config, slog.New(slog.NewJSONHandler(logs, nil))) }()
	return done, cancel
}

// A data directory that others can read, or that is not where it seems to be, is not used. Lstat
// follows a link whose path ends with a slash.
func TestDataDirectories(t *testing.T) {
	for name, tt := range map[string]struct {
		make func(dir string) (use string, err error)
		want string
	}{
		"for the group":     {func(dir string) (string, error) { return dir, os.Chmod(dir, 0o750) }, "accessible to other users"},
		"for everybody":     {func(dir string) (string, error) { return dir, os.Chmod(dir, 0o777) }, "accessible to other users"},
		"a link":            {func(dir string) (string, error) { return dir + "-link", os.Symlink(dir, dir+"-link") }, "symbolic link"},
		"a link and a dash": {func(dir string) (string, error) { return dir + "-link/", os.Symlink(dir, dir+"-link") }, "symbolic link"},
		"a link and a dot":  {func(dir string) (string, error) { return dir + "-link/.", os.Symlink(dir, dir+"-link") }, "symbolic link"},
		"a file":            {func(dir string) (string, error) { return dir + "-file", os.WriteFile(dir+"-file", nil, 0o600) }, "not a directory"},
		"a lock that is a link": {func(dir string) (string, error) {
			return dir, os.Symlink("/etc/hostname", filepath.Join(dir, "lock"))
		}, "too many levels of symbolic links"},
		"of somebody else": {func(dir string) (string, error) { return dir, os.Chown(dir, 12345, 12345) }, "is not owned by the user"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			use, err := "", os.Mkdir(dir, 0o700)
			if err == nil {
				use, err = tt.make(dir)
			}
			if errors.Is(err, fs.ErrPermission) {
				t.Skip(err)
			}
			if err != nil {
				t.Fatal(err)
			}
			ended, stop := runs(t, "n1", use, new(journal))
			defer stop()
			select {
			case err := <-ended:
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, want %q", err, tt.want)
				}
			case <-time.After(time.Minute):
				t.Error("the node runs")
			}
		})
	}
}

// Two nodes never share an identity: not on one data directory, and not on a copy of it. Two
// processes with one certificate could win one term with the same votes.
func TestCopiedDataDirectory(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	ended, stop := runs(t, "n2", w.data(1), new(journal))
	defer stop()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "another server is using") {
		t.Errorf("a second server on a data directory: %v", err)
	}
	dir, logs := filepath.Join(t.TempDir(), "copy"), new(journal)
	if out, err := exec.Command("cp", "-a", w.data(1), dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	ended, stop = runs(t, "n2", dir, logs)
	defer func() { stop(); <-ended }()
	w.logged(t, "running elsewhere")
	for range 20 {
		w.secret()
	}
	testwait.Eventually(t, func() error {
		for _, m := range w.must("Sys.ListMembers", &conclavev1.ListMembersRequest{}).(*conclavev1.ListMembersResponse).Members {
			if !m.Reachable || m.Sealed {
				return errors.New(m.Id + " is not reached")
			}
		}
		return nil
	})
	if strings.Contains(logs.String(), `"unsealed"`) {
		t.Error("the copy was given the keys")
	}
}
