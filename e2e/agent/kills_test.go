//go:build accept && linux

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Each file repeats the number of its version, so that a partial file shows.
const repeats = 1000

var names = []string{"username", "password", "conf/url"}

func contentOf(version int) string { return strings.Repeat(fmt.Sprintf("%07d,", version), repeats) }

// versionIn returns the version of a file, and 0 if the file does not exist.
func versionIn(file string) (int, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	first, _, _ := strings.Cut(string(text), ",")
	version, _ := strconv.Atoi(first)
	if err == nil && string(text) != contentOf(version) {
		err = fmt.Errorf("%s is partial: %d bytes", file, len(text))
	}
	return version, err
}

// oneVersion checks that the files in a directory have one version, and returns how many exist.
func oneVersion(dir string) (version, files int, err error) {
	for _, name := range names {
		v, err := versionIn(filepath.Join(dir, name))
		switch {
		case err != nil:
			return 0, 0, err
		case v == 0:
		case files > 0 && v != version:
			return 0, 0, fmt.Errorf("%s mixes versions %d and %d", dir, version, v)
		default:
			version, files = v, files+1
		}
	}
	return version, files, nil
}

// The users and the fsGroup of a pod.
const sidecarUser, programUser, fsGroup = 61001, 61002, 61003

func TestKills(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	t.Run("server", func(t *testing.T) {
		s.in(t).kills("server", "", func(*exec.Cmd) {})
	})
	t.Run("pod", func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("needs root")
		}
		s := s.in(t)
		as := func(user uint32, x *exec.Cmd) *exec.Cmd {
			x.Dir, x.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user, Groups: []uint32{fsGroup}}}
			return x
		}
		// Other users may not be able to reach the binary, and /dev/shm may not allow execution.
		public, err := os.MkdirTemp("", "conclave-agent-")
		s.must(err)
		t.Cleanup(func() { _ = os.RemoveAll(public) })
		s.must(errors.Join(os.Chmod(public, 0o755), exec.Command("install", "-m", "755", s.binary, public).Run()))
		s.binary = filepath.Join(public, "conclave")
		// The root of a memory emptyDir, as the kubelet prepares it.
		dir := s.path("pod")
		s.must(errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, 0, fsGroup), os.Chmod(dir, 0o777|fs.ModeSticky|fs.ModeSetgid)))
		s.kills("pod", "shared_directory = true\nmode = \"0640\"\n", func(x *exec.Cmd) { as(sidecarUser, x) })

		if info, err := os.Lstat(filepath.Join(dir, "password")); err != nil || !info.Mode().IsRegular() {
			t.Errorf("fs.protected_symlinks would keep the program from its password: %v", err)
		}
		for _, name := range []string{"password", "conf/url", "..data/conf/url"} {
			if out, err := as(programUser, exec.Command("head", "-c1", filepath.Join(dir, name))).CombinedOutput(); err != nil {
				t.Errorf("the program cannot read %s: %s", name, out)
			}
		}
		outsider := as(programUser, exec.Command("head", "-c1", filepath.Join(dir, "password")))
		if outsider.SysProcAttr.Credential.Groups = nil; outsider.Run() == nil {
			t.Error("a user outside the group can read the password")
		}
	})
}

// kills kills the agent at random moments, while a secret changes and a reader checks the files.
func (s *site) kills(name, settings string, prepare func(*exec.Cmd)) {
	dir := s.path(name)
	config := s.save(name+".hcl", fmt.Sprintf(`directory = %q
%s%s
fields "." { path = "secret/%[4]s" }
template "conf/url" { contents = "{{ (secret \"secret/data/%[4]s\").Data.data.password }}" }
`, dir, settings, s.connection, name))

	ctx, cancel := context.WithCancel(s.Context())
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	var written, reads atomic.Int64
	background.Go(func() {
		for version := 1; ctx.Err() == nil; version++ {
			value := client.Object(map[string]string{"username": contentOf(version), "password": contentOf(version)})
			if _, err := s.operator.KV("secret").Put(context.WithoutCancel(ctx), name, value); err != nil {
				s.Error(err)
				return
			}
			written.Store(int64(version))
		}
	})
	background.Go(func() {
		for sleep.For(ctx, 500*time.Microsecond) {
			_, err := versionIn(filepath.Join(dir, "password"))
			if current, missing := filepath.EvalSymlinks(filepath.Join(dir, "..data")); err == nil && missing == nil {
				_, _, err = oneVersion(current)
				reads.Add(1)
			}
			if err != nil {
				s.Error(err)
				return
			}
		}
	})

	// restart returns when a new agent has written a version that the last one did not see.
	restart := func(wanted int) (stop func(syscall.Signal) error) {
		x := exec.Command(s.binary, "agent", "--config", config)
		prepare(x)
		stop = s.start(x)
		testwait.Eventually(s, func() error {
			for _, name := range names {
				if version, err := versionIn(filepath.Join(dir, name)); err != nil || version < wanted {
					return errors.Join(err, fmt.Errorf("%s has version %d, and not %d yet", name, version, wanted))
				}
			}
			return nil
		})
		return stop
	}
	random, rounds := rand.New(rand.NewPCG(testsize.Seed(s), 0)), testsize.Rounds(150, 5)
	for range rounds {
		stop := restart(int(written.Load()) + 2)
		sleep.For(ctx, time.Duration(random.Int64N(int64(20*time.Millisecond))))
		_ = stop(syscall.SIGKILL)
		if _, files, err := oneVersion(dir); err != nil || files < len(names) && name == "server" {
			s.Fatalf("a kill leaves %d files: %v", files, err)
		}
		if _, files, err := oneVersion(filepath.Join(dir, "..data")); err != nil || files < len(names) {
			s.Fatalf("a kill leaves %d files in ..data: %v", files, err)
		}
	}
	cancel()
	background.Wait()
	if exec.Command(s.binary, "agent", "ready", dir).Run() == nil {
		s.Error("a killed agent is ready")
	}
	last := int(written.Load()) + 1
	s.write("secret/data/"+name, map[string]any{"data": map[string]string{"username": contentOf(last), "password": contentOf(last)}})
	s.must(restart(last)(syscall.SIGTERM))
	if left, _ := filepath.Glob(filepath.Join(dir, "..gen-*")); len(left) != 1 {
		s.Errorf("earlier versions are left: %v", left)
	}
	harness.Report(s, "no partial or mixed files", "%d kills, %d versions and %d reads", rounds, last, reads.Load())
}
