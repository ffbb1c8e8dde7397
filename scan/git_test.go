package scan

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type testRepository struct {
	t   *testing.T
	dir string
}

func newRepository(t *testing.T) testRepository {
	testsize.Heavy(t)
	r := testRepository{t, t.TempDir()}
	r.git("init", "-q", "-b", "main")
	return r
}

func (r testRepository) git(args ...string) string {
	r.t.Helper()
	c := exec.Command("git", append([]string{"-C", r.dir, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "maintenance.auto=false"}, args...)...)
	c.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1")
	out, err := c.CombinedOutput()
	if err != nil {
		r.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (r testRepository) stage(name, text string) {
	writeFiles(r.t, r.dir, map[string]string{name: text})
	r.git("add", "-A")
}

func (r testRepository) commit(name, text string) (id string) {
	r.stage(name, text)
	r.git("commit", "-qm", "Change a file")
	return r.git("rev-parse", "HEAD")
}

func (r testRepository) history(revisions string) *Result {
	return must(defaults().Git(r.t.Context(), r.dir, revisions))
}

func TestHistory(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	expect(t, r.history(""))
	first := r.commit("kept", githubToken(1))
	r.commit("kept", "moved down\n"+githubToken(1))
	r.commit(".gitattributes", "hidden -diff\n")
	r.commit("hidden", githubToken(2))
	r.commit("wide\né", must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("\r\n"+githubToken(3))))
	r.commit("hidden", "removed")
	r.git("commit", "-q", "--allow-empty", "-m", "Subject\n\n"+githubToken(4))
	r.git("tag", "-a", "v1", "-m", githubToken(5))
	r.git("checkout", "-qb", "side", "HEAD~1")
	r.commit("side.zip", zipOf("a", githubToken(6)))
	r.git("checkout", "-q", "main")
	r.git("merge", "-q", "--no-commit", "side")
	merge := r.commit("merged", githubToken(7))

	all := r.history("")
	expect(t, all, "(commit message):3 github-pat", "(tag message):1 github-pat", "hidden:1 github-pat", "kept:1 github-pat",
		"merged:1 github-pat", "side.zip!a:1 github-pat", "wide\né:2 github-pat")
	if all.Findings[3].Commit != first || all.Findings[4].Commit != merge {
		t.Fatalf("wrong commits: %+v", all.Findings)
	}

	r.commit("kept", githubToken(1)+"\n"+githubToken(8))
	expect(t, r.history(merge+"..HEAD"), "kept:2 github-pat")
	expect(t, testRepository{t, writeFiles(t, r.dir+"/below", map[string]string{"a": ""})}.history(merge+"..HEAD"), "kept:2 github-pat")
	for _, wrong := range []string{"HEAD..side", "main..missing", "--output=file", "kept"} {
		expect(t, r.history(wrong), "gap (repository)")
	}

	blob := r.git("rev-parse", "HEAD:merged")
	must(0, os.Remove(filepath.Join(r.dir, ".git/objects", blob[:2], blob[2:])))
	if gaps := r.history("").Gaps; len(gaps) != 1 || gaps[0].Path != "merged" {
		t.Fatalf("gaps: %v", gaps)
	}
}

// A scan was complete although the clone lacked commits, or the content of a file.
func TestWhatACloneLacksIsAGap(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit("a", githubToken(1))
	r.commit("a", "removed")
	r.commit("b", "text")
	clone := func(depth string) testRepository {
		c := testRepository{t, t.TempDir()}
		c.git("clone", "-q", "--depth="+depth, "file://"+r.dir, ".")
		return c
	}
	shallow := clone("2")
	expect(t, shallow.history(""), "gap (repository)")
	expect(t, shallow.history("HEAD"), "gap (repository)")
	expect(t, shallow.history("HEAD~1..HEAD"))
	expect(t, clone("3").history(""), "a:1 github-pat")

	r.stage("dump.sql", "version https://git-lfs.github.com/spec/v1\nsize 1\n")
	expect(t, must(defaults().Staged(t.Context(), r.dir)), "gap dump.sql")
	r.git("commit", "-qm", "Add a dump")
	expect(t, r.history("HEAD~1..HEAD"), "gap dump.sql")
}

// The secret of an ignored commit is not attributed to the next commit that changes the file.
func TestIgnoredCommit(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	first := r.commit("a", githubToken(1))
	r.commit("a", "\n"+githubToken(1)+"\n"+githubToken(2))
	dir := writeFiles(t, t.TempDir(), map[string]string{
		"ignore": first + ":a:github-pat:1", "rules": "[extend]\nuseDefault = true\n[allowlist]\ncommits = ['" + first + "']",
	})
	ignore := new(Ignore)
	must(0, ignore.AddFile(filepath.Join(dir, "ignore")))
	for _, o := range []Options{{Ignore: ignore}, {Config: must(LoadConfig(filepath.Join(dir, "rules")))}} {
		expect(t, must(must(New(o)).Git(t.Context(), r.dir, "")), "a:3 github-pat")
	}
}

func TestStaged(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	staged := func() *Result { return must(defaults().Staged(t.Context(), r.dir)) }
	r.stage("a", githubToken(1))
	writeFiles(t, r.dir, map[string]string{"a": "only the index has the secret", "untracked": githubToken(2)})
	expect(t, staged(), "a:1 github-pat")
	r.git("commit", "-qm", "First")
	r.git("clean", "-qf")
	r.stage("a", githubToken(1)+"\n"+githubToken(3))
	expect(t, staged(), "a:2 github-pat")

	r.git("checkout", "-qb", "side")
	r.commit("b", githubToken(4))
	r.git("checkout", "-q", "main")
	r.git("merge", "-q", "--no-ff", "--no-commit", "side")
	r.stage("b", githubToken(4)+"\n"+githubToken(5))
	expect(t, staged(), "b:2 github-pat")
	expect(t, must(defaults().Staged(t.Context(), writeFiles(t, r.dir+"/below", map[string]string{"a": ""}))), "b:2 github-pat")

	expect(t, must(defaults().Staged(t.Context(), filepath.Join(r.dir, "missing"))), "gap (repository)")
}

func TestSARIFFingerprintsSurviveARebase(t *testing.T) {
	t.Parallel()
	r, body := newRepository(t), strings.Repeat("line\n", 10)
	r.commit("a b", body)
	r.git("checkout", "-qb", "side")
	r.commit("a b", body+githubToken(1))
	type result struct {
		PartialFingerprints map[string]string
		Locations           []struct {
			PhysicalLocation struct {
				ArtifactLocation struct{ URI string }
				Region           struct{ StartLine int }
			}
		}
	}
	report := func() result {
		var b bytes.Buffer
		var log struct{ Runs []struct{ Results []result } }
		must(0, r.history("main..side").WriteSARIF(&b, "1"))
		must(0, json.Unmarshal(b.Bytes(), &log))
		return log.Runs[0].Results[0]
	}
	before := report()
	r.git("checkout", "-q", "main")
	r.commit("a b", "new first line\n"+body)
	r.git("rebase", "-q", "main", "side")
	after := report()
	id, at := before.PartialFingerprints["conclave/v1"], after.Locations[0].PhysicalLocation
	if id == "" || id != after.PartialFingerprints["conclave/v1"] || at.Region.StartLine != 12 || at.ArtifactLocation.URI != "a%20b" {
		t.Fatalf("before %+v, after %+v", before, after)
	}
}

// TestThisRepositoryIsClean scans every tracked file with the default rules.
func TestThisRepositoryIsClean(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	root := must(filepath.Abs(".."))
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		t.Skip("needs a Git clone")
	}
	var paths []string
	for name := range strings.SplitSeq(strings.TrimRight(testRepository{t, root}.git("-c", "safe.directory=*", "ls-files", "-z"), "\x00"), "\x00") {
		if _, err := os.Stat(filepath.Join(root, name)); err == nil {
			paths = append(paths, filepath.Join(root, name))
		}
	}
	unused := acceptedFindings(root, paths)
	accepted := maps.Clone(unused)
	r := must(defaults().Files(t.Context(), root, paths...))
	if !r.Complete() || r.Files < 1000 {
		t.Fatalf("scanned %d files, with the gaps %v", r.Files, r.Gaps)
	}
	for _, f := range r.Findings {
		entry := acceptedFinding{ignoreFileFor(f.Path), f.Fingerprint}
		if !accepted[entry] {
			t.Errorf("%s:%d looks like a secret. Generate the value at run time. If it must be a fixture, add this line to %s:\n%s", f.Path, f.Line, entry.file, f.IgnoreEntry())
		}
		delete(unused, entry)
	}
	for entry := range unused {
		t.Errorf("no fixture needs the entry %s in %s; remove its line", entry.fingerprint, entry.file)
	}
}

// acceptedFinding is an entry of one of this repository's ignore files.
type acceptedFinding struct{ file, fingerprint string }

// ignoreFileFor returns the file that may accept the findings at a path: that of the path's
// testdata directory, or else that of the root.
func ignoreFileFor(path string) string {
	if parent, _, isFixture := strings.Cut(path, "/testdata/"); isFixture {
		return parent + "/testdata/.conclaveignore"
	}
	return ".conclaveignore"
}

// acceptedFindings reads the ignore files among the paths.
func acceptedFindings(root string, paths []string) map[acceptedFinding]bool {
	accepted := map[acceptedFinding]bool{}
	for _, path := range paths {
		if filepath.Base(path) != ".conclaveignore" {
			continue
		}
		file, ignore := filepath.ToSlash(must(filepath.Rel(root, path))), new(Ignore)
		must(0, ignore.AddFile(path))
		for fingerprint := range ignore.entries {
			accepted[acceptedFinding{file, fingerprint}] = true
		}
	}
	return accepted
}
