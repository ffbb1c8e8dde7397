package scan

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestHost(t *testing.T) {
	t.Parallel()
	token, dir := githubToken(1), must(os.MkdirTemp("/tmp", "scan"))
	t.Cleanup(func() { must(0, os.RemoveAll(dir)) })
	outside := writeFiles(t, t.TempDir(), map[string]string{"target": token})
	writeFiles(t, dir, map[string]string{"a-private": token, "closed/a": token, "node_modules/open": token, "cache/a": token})
	must(0, errors.Join(
		os.Chmod(dir, 0o755), os.Chmod(dir+"/a-private", 0o600), os.Chmod(dir+"/closed", 0o750), os.Chmod(dir+"/node_modules", 0o755), os.Chmod(dir+"/node_modules/open", 0o644),
		os.Symlink(outside, dir+"/link"), os.Symlink(outside+"/target", dir+"/file-link"), syscall.Mkfifo(dir+"/fifo", 0o600)))
	var skipped []string
	progress := new(Progress)
	s := must(New(Options{Exclude: []string{"cache"}, Progress: progress, OnSkip: func(path, reason string) { skipped = append(skipped, filepath.Base(path)+": "+reason) }}))

	r := must(s.Host(t.Context(), dir, dir+"/closed", dir+"/missing", dir+"/fifo"))
	expect(t, r, dir+"/node_modules/open:1 github-pat", dir+"/a-private:1 github-pat", dir+"/closed/a:1 github-pat", "gap "+dir+"/fifo", "gap "+dir+"/missing")
	if f := r.Findings; !f[0].WorldReadable || f[1].Mode != "0600" || f[1].Owner == "" || f[2].WorldReadable || progress.Done.Load() != 3 {
		t.Errorf("%+v", f)
	}
	if !slices.Equal(skipped, []string{"cache: excluded", "file-link: symbolic link", "link: symbolic link"}) {
		t.Errorf("skipped %v", skipped)
	}
	expect(t, must(s.Host(t.Context(), dir+"/link")), dir+"/link/target:1 github-pat")
}

func TestUnreadableFileIsAGap(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{"file": "text", "directory/file": "text"})
	must(0, errors.Join(os.Chmod(dir+"/file", 0), os.Chmod(dir+"/directory", 0)))
	t.Cleanup(func() { must(0, os.Chmod(dir+"/directory", 0o700)) })
	// Root reads every file, so this thread gives up its capabilities, and ends with the test.
	runtime.LockOSThread()
	must(0, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &make([]unix.CapUserData, 2)[0]))
	j := defaults().start(t.Context(), Scope{Kind: KindFiles})
	j.visitTop(entry{file: dir, path: "."}, j.scanFile)
	expect(t, must(j.finish()), "gap directory", "gap file")
}

// A host scan left out a mounted directory, and was complete.
func TestOtherFileSystemIsAGap(t *testing.T) {
	t.Parallel()
	dir, elsewhere := writeFiles(t, t.TempDir(), map[string]string{"mounted/a": githubToken(1)}), must(os.MkdirTemp("/dev/shm", "scan"))
	t.Cleanup(func() { must(0, os.Remove(elsewhere)) })
	for kind, want := range map[string]string{KindHost: "gap mounted", KindFiles: "mounted/a:1 github-pat"} {
		j := defaults().start(t.Context(), Scope{Kind: kind})
		j.visit(&entry{file: dir, path: ".", info: must(os.Stat(elsewhere))}, j.scanFile)
		expect(t, must(j.finish()), want)
	}
}

func TestDeliveryDirectoryIsNoLeak(t *testing.T) {
	t.Parallel()
	dir := must(os.MkdirTemp("/dev/shm", "scan"))
	t.Cleanup(func() { must(0, os.RemoveAll(dir)) })
	writeFiles(t, dir, map[string]string{"value": githubToken(1)})
	expect(t, must(defaults().Host(t.Context(), dir)), dir+"/value:1 github-pat")

	lock := must(os.Open(dir))
	defer lock.Close()
	must(0, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	expect(t, must(defaults().Host(t.Context(), dir)))
}

func TestAgentDirectoryIsNoLeak(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, t.TempDir(), map[string]string{"..gen-1/value": githubToken(1), "copy": githubToken(2)})
	must(0, os.Chmod(dir, 0o755))
	expect(t, must(defaults().Host(t.Context(), dir)), dir+"/..gen-1/value:1 github-pat", dir+"/copy:1 github-pat")

	lock := must(os.Open(dir))
	defer lock.Close()
	must(0, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	expect(t, must(defaults().Host(t.Context(), dir)), dir+"/copy:1 github-pat")
}
