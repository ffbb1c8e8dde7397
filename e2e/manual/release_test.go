//go:build accept && linux

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// release runs make release in a new clone of the last commit, and returns the directory of its
// files.
func release(t *testing.T, settings string) string {
	t.Helper()
	dir := t.TempDir()
	c := exec.CommandContext(t.Context(), "bash", "-ec", settings+`; git clone -q "$0" .; make release VERSION=v9.8.7-rc1`, harness.Root())
	c.Dir = dir
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return filepath.Join(dir, "dist", "9.8.7-rc1")
}

// The two runs differ in directory, time, time zone and file modes. They share Go's build cache.
func TestRelease(t *testing.T) {
	testsize.FullOnly(t, "it builds the binary for six platforms")
	if _, err := exec.LookPath("zip"); err != nil {
		t.Skip("needs zip (Debian package zip)")
	}
	first, second := release(t, "umask 022"), release(t, "umask 077; export TZ=Asia/Tokyo")
	s := newShell(t).with("FIRST="+first, "SECOND="+second)
	s.run(`diff "$FIRST/SHA256SUMS" "$SECOND/SHA256SUMS" >&2; cd "$FIRST"; sha256sum --check SHA256SUMS`)
	sums := s.run(`cat "$FIRST/SHA256SUMS"`)
	for suffix, want := range map[string]int{".tar.gz": 4, ".zip": 3, ".deb": 2, ".rpm": 2, ".cdx.json": 6, "_image.tar": 1, "_image.digest": 1, ".tgz": 1} {
		if got := strings.Count(sums, suffix+"\n"); got != want {
			t.Errorf("the release has %d %s files, want %d", got, suffix, want)
		}
	}
	name := "conclave_9.8.7-rc1_linux_" + runtime.GOARCH
	s.run(`tar -xf "$FIRST/` + name + `.tar.gz"
		test -x ` + name + `/conclave-pkcs11
		grep -q pkg:golang/github.com/hashicorp/raft@ "$FIRST/` + name + `.cdx.json"
		grep -q '^==== github.com/hashicorp/raft@' ` + name + `/THIRD-PARTY-NOTICES`)

	s.env = append(s.env, "PATH="+filepath.Join(s.dir, name)+":"+os.Getenv("PATH"))
	if got := s.run("conclave --version"); !strings.Contains(got, "9.8.7-rc1") {
		t.Errorf("the unpacked binary reports %q", got)
	}
	followReadme(t, s)
}
