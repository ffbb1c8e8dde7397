package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var ownerOnly = Access{Mode: 0o600}

func open(t *testing.T, dir string, copies bool) *Volume {
	t.Helper()
	v, err := Open(Options{Path: dir, AllowDisk: true, Accesses: []Access{ownerOnly}})
	if err != nil {
		t.Fatal(err)
	}
	v.copies = v.copies || copies
	t.Cleanup(v.Close)
	return v
}

func filesOf(content string, names ...string) map[string]File {
	files := map[string]File{}
	for _, name := range names {
		files[name] = File{content, ownerOnly}
	}
	return files
}

var candidates = []string{"user", "password", "db/user", "db/password", "db", "extra"}

// visible returns the files that a program can open.
func visible(dir string) map[string]File {
	files := map[string]File{}
	for _, name := range candidates {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
			files[name] = File{string(text), ownerOnly}
		}
	}
	return files
}

func layouts(t *testing.T, test func(t *testing.T, dir string, copies bool)) {
	t.Parallel()
	for name, copies := range map[string]bool{"links": false, "copies": true} {
		if copies || runtime.GOOS != "windows" {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, filepath.Join(t.TempDir(), "files"), copies)
			})
		}
	}
}

// A kill is simulated after each change of the directory. The next process must finish the job.
func TestKillAtEveryStep(t *testing.T) {
	layouts(t, func(t *testing.T, parent string, copies bool) {
		before, after := filesOf("1", "user", "password", "db/user", "db/password"), filesOf("2", "user", "password", "db", "extra")
		for step := 1; ; step++ {
			dir := filepath.Join(parent, fmt.Sprint(step))
			v := open(t, dir, copies)
			if err := v.Publish(before); err != nil {
				t.Fatal(err)
			}
			killed := publishUntil(t, v, after, step)
			release(v.lock)
			left, versions := visible(dir), map[string]bool{}
			for _, file := range left {
				versions[file.Content] = true
			}
			if len(versions) != 1 || !copies && !cmp.Equal(left, before) && !cmp.Equal(left, after) {
				t.Errorf("a kill after step %d leaves %v", step, left)
			}
			v = open(t, dir, copies)
			if contents := v.Contents(); len(contents) != 4 || contents["user"] != contents["password"] {
				t.Errorf("a kill after step %d leaves %v in ..data", step, contents)
			}
			next := filesOf("3", "user", "db/user")
			if err := errors.Join(v.Publish(next), v.Prune()); err != nil {
				t.Fatalf("after step %d: %v", step, err)
			}
			if diff := cmp.Diff(next, visible(dir)); diff != "" {
				t.Errorf("after step %d: %s", step, diff)
			}
			if generations, _ := fs.Glob(os.DirFS(dir), generation+"*"); len(generations) != 1 {
				t.Errorf("after step %d, the generations are %v", step, generations)
			}
			if !killed {
				if step < 5 {
					t.Errorf("only %d steps were seen", step)
				}
				return
			}
		}
	})
}

func publishUntil(t *testing.T, v *Volume, files map[string]File, step int) (killed bool) {
	killed = true
	v.changed = func() {
		if step--; step == 0 {
			runtime.Goexit()
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := v.Publish(files); err != nil {
			t.Error(err)
		}
		killed = false
	}()
	<-done
	v.published = false // Close must not clean up
	return killed
}

func TestFileThatChangesAloneIsNeverMissing(t *testing.T) {
	layouts(t, func(t *testing.T, dir string, copies bool) {
		v, files := open(t, dir, copies), filesOf("1", "user", "password")
		if err := v.Publish(files); err != nil {
			t.Fatal(err)
		}
		v.changed = func() {
			if now := visible(dir); len(now) != 2 {
				t.Errorf("the files are %v", now)
			}
		}
		for i := range maxRetired + 3 {
			files["password"] = File{fmt.Sprint(i), ownerOnly}
			if err := v.Publish(files); err != nil {
				t.Fatal(err)
			}
		}
		if generations, _ := fs.Glob(os.DirFS(dir), generation+"*"); len(generations) != maxRetired+1 {
			t.Errorf("%d generations are kept", len(generations))
		}
	})
}

// On Windows, a program that keeps a file open makes every attempt fail. Here a directory does.
func TestFailedAttemptsDoNotAccumulate(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "files")
	v, user := open(t, dir, true), filepath.Join(dir, "user")
	if err := errors.Join(v.Publish(filesOf("1", "user")), os.Remove(user), os.MkdirAll(filepath.Join(user, "obstacle"), 0o700)); err != nil {
		t.Fatal(err)
	}
	for range maxRetired + 3 {
		if v.Publish(filesOf("2", "user")) == nil {
			t.Fatal("a directory was replaced")
		}
	}
	if generations, _ := fs.Glob(os.DirFS(dir), generation+"*"); len(generations) != maxRetired+1 {
		t.Errorf("%d generations are kept", len(generations))
	}
	if err := errors.Join(os.RemoveAll(user), v.Publish(filesOf("2", "user"))); err != nil || visible(dir)["user"].Content != "2" {
		t.Errorf("after the obstacle is gone, the files are %v: %v", visible(dir), err)
	}
}

func TestFilesOfOthersStay(t *testing.T) {
	layouts(t, func(t *testing.T, dir string, copies bool) {
		v := open(t, dir, copies)
		if err := os.WriteFile(filepath.Join(dir, "extra"), []byte("theirs"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := v.Publish(filesOf("1", "user", "extra")); err == nil || !strings.Contains(err.Error(), "was not written by the agent") {
			t.Errorf("replacing another file: %v", err)
		}
		if err := errors.Join(v.Publish(filesOf("1", "user")), v.Publish(nil), v.Prune()); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(filesOf("theirs", "extra"), visible(dir)); diff != "" {
			t.Error(diff)
		}
	})
}

func TestStatusEndsWithTheLock(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "files")
	want := func(ready bool, when string) {
		t.Helper()
		if s, err := CurrentStatus(dir); err != nil || s.Ready != ready {
			t.Errorf("%s: %+v, %v", when, s, err)
		}
	}
	want(false, "without a directory")
	v := open(t, dir, false)
	want(false, "without a status")
	if err := v.SetStatus(Status{Ready: true}); err != nil {
		t.Fatal(err)
	}
	want(true, "while running")
	if _, err := Open(Options{Path: dir, AllowDisk: true}); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Errorf("a second agent: %v", err)
	}
	v.Close()
	want(false, "after the exit")
}

func TestDiskNeedsASetting(t *testing.T) {
	t.Parallel()
	dir, err := filepath.Abs("never-created")
	if err != nil {
		t.Fatal(err)
	}
	if InMemory(dir) {
		t.Skip("needs a working copy on a disk")
	}
	if _, err := Open(Options{Path: dir}); err == nil || !strings.Contains(err.Error(), "allow_disk") {
		t.Errorf("got %v", err)
	}
	if err := os.Remove(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Error("the directory was created")
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{""}, {"."}, {"../a"}, {"/a"}, {"a/../b"}, {"a//b"}, {"a/"}, {`a\b`}, {"..data"}, {"a\n"}, {strings.Repeat("a", 256)}, {"a", "a/b"}} {
		if CheckNames(filesOf("", names...)) == nil {
			t.Errorf("%q is accepted", names)
		}
	}
	if err := CheckNames(filesOf("", ".env", "a b", "db/user", "db/tls/key.pem", "größe")); err != nil {
		t.Error(err)
	}
}
