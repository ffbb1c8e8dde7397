//go:build accept && linux

package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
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
	known := checkedPackages{}
	today := known.exported(t, harness.Root())
	for _, r := range releases {
		old := known.exported(t, harness.Source(t, r.commit))
		if !slices.ContainsFunc(old.Packages, func(p *types.Package) bool { return p.Path() == module+"/client" }) {
			t.Fatalf("the packages of %s lack the SDK: %v", r.commit, old.Packages)
		}
		for _, change := range incompatible(t, old, today) {
			t.Errorf("since %s: %s", r.commit, change)
		}
	}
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

// listedPackage is the output of go list.
type listedPackage struct {
	ImportPath, Dir  string
	GoFiles, Imports []string
	ImportMap        map[string]string
}

// checkedPackages are shared by source trees, by their directory and the packages that they import.
type checkedPackages map[string]*types.Package

// exported returns the public packages of a source tree. It checks only declarations, which takes a
// fraction of the time that compiling a release would take.
func (known checkedPackages) exported(t *testing.T, dir string) *apidiff.Module {
	list := func(args ...string) []byte {
		var stderr strings.Builder
		c := exec.CommandContext(t.Context(), "go", append([]string{"list", "-buildvcs=false"}, args...)...)
		c.Dir, c.Env, c.Stderr = dir, append(os.Environ(), "CGO_ENABLED=0"), &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", c, err, &stderr)
		}
		return out
	}
	paths := slices.DeleteFunc(strings.Fields(string(list("-find", "./..."))), func(path string) bool {
		return !public.MatchString(path) || strings.Contains(path+"/", "/internal/")
	})
	tree := packageImporter{"unsafe": types.Unsafe}
	listed := json.NewDecoder(bytes.NewReader(list(append([]string{"-deps", "-json=ImportPath,Dir,GoFiles,Imports,ImportMap"}, paths...)...)))
	for listed.More() { // a package follows its imports
		var p listedPackage
		if err := listed.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if tree[p.ImportPath] == nil {
			tree[p.ImportPath] = known.check(t, p, tree)
		}
	}
	m := &apidiff.Module{Path: module}
	for _, path := range paths {
		m.Packages = append(m.Packages, tree[path])
	}
	return m
}

func (known checkedPackages) check(t *testing.T, p listedPackage, tree packageImporter) *types.Package {
	key, imports := p.Dir, packageImporter{}
	for _, path := range p.Imports {
		key += fmt.Sprintf(" %p", tree[path])
		imports[path] = tree[path]
	}
	if known[key] != nil {
		return known[key]
	}
	for written, path := range p.ImportMap {
		imports[written] = tree[path]
	}
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	checked, err := (&types.Config{Importer: imports, IgnoreFuncBodies: true}).Check(p.ImportPath, set, files, nil)
	if err != nil {
		t.Fatal(err)
	}
	known[key] = checked
	return checked
}

// packageImporter has packages by their import paths.
type packageImporter map[string]*types.Package

func (all packageImporter) Import(path string) (*types.Package, error) {
	if all[path] == nil {
		return nil, fmt.Errorf("go list did not name %s", path)
	}
	return all[path], nil
}
