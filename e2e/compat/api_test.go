//go:build accept && linux

package compat

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/exp/apidiff"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

const module = "github.com/conclave-secrets/conclave"

// public matches the packages that other modules may rely on.
var public = regexp.MustCompile(`^` + regexp.QuoteMeta(module) + `/((api|client)(/.*)?|agent|audit|server|server/devcluster)$`)

// Go programs that compile with a release compile with this version.
func TestGoAPI(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, r release) {
		old := exported(t, r.source(t))
		if !slices.ContainsFunc(old.Packages, func(p *types.Package) bool { return p.Path() == module+"/client" }) {
			t.Fatalf("the packages of the release lack the SDK: %v", old.Packages)
		}
		for _, change := range incompatible(t, old, exported(t, harness.Root())) {
			t.Error(change)
		}
	})
}

// The exceptions in testdata/api.tsv let no other break pass.
func TestGoAPIBreaksAreReported(t *testing.T) {
	t.Parallel()
	parse := func(declarations string) *apidiff.Module {
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, "v1.go", "package v1;"+declarations, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := new(types.Config).Check(module+"/api/conclave/v1", set, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return &apidiff.Module{Path: module, Packages: []*types.Package{p}}
	}
	got := incompatible(t,
		parse("func Dial(string) {}; type KVClient interface{ Get(); Put() }; type Request struct{ Path string }"),
		parse("func Dial(int) {}; type KVClient interface{ Get(); List() }; type Request struct{ Name string }"))
	slices.Sort(got)
	want := []string{
		"./api/conclave/v1.Dial: changed from func(string) to func(int)",
		"./api/conclave/v1.KVClient.Put: removed",
		"./api/conclave/v1.Request.Path: removed",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// incompatible returns the changes that break programs and that testdata/api.tsv does not accept.
func incompatible(t *testing.T, old, today *apidiff.Module) (messages []string) {
	var accepted []*regexp.Regexp
	for _, line := range readLines(t, "testdata/api.tsv") {
		pattern, _, ok := strings.Cut(line, "\t")
		if !ok {
			t.Fatalf("testdata/api.tsv: %q has no reason", line)
		}
		accepted = append(accepted, regexp.MustCompile("^("+pattern+")$"))
	}
	for _, c := range apidiff.ModuleChanges(old, today).Changes {
		if !c.Compatible && !slices.ContainsFunc(accepted, func(r *regexp.Regexp) bool { return r.MatchString(c.Message) }) {
			messages = append(messages, c.Message)
		}
	}
	return messages
}

// source returns a directory with the files of the release.
func (r release) source(t *testing.T) string {
	harness.Binary(t, r.build()) // skips in a shallow clone, and compiles the packages once for all tests
	dir := t.TempDir()
	c := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c", `git archive "$0" | tar -x -C "$1"`, r.commit, dir)
	c.Dir = harness.Root()
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return dir
}

// exported reads the public packages of a source tree from the compiler's export data. The flags
// are those of the released binaries, so the data is in the build cache.
func exported(t *testing.T, dir string) *apidiff.Module {
	list := func(args ...string) []string {
		var stderr strings.Builder
		c := exec.CommandContext(t.Context(), "go", append([]string{"list", "-trimpath", "-buildvcs=false"}, args...)...)
		c.Dir, c.Env, c.Stderr = dir, append(os.Environ(), "CGO_ENABLED=0"), &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", c, err, &stderr)
		}
		return strings.Split(strings.TrimSpace(string(out)), "\n")
	}
	paths := slices.DeleteFunc(list("-find", "./..."), func(path string) bool {
		return !public.MatchString(path) || strings.Contains(path+"/", "/internal/")
	})
	files := map[string]string{}
	for _, line := range list(append([]string{"-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...) {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	m := &apidiff.Module{Path: module}
	for _, path := range paths {
		p, err := from.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		m.Packages = append(m.Packages, p)
	}
	return m
}
