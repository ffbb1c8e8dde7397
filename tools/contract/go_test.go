package contract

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

	"golang.org/x/exp/apidiff"
)

const module = "github.com/conclave-secrets/conclave"

// public matches the packages that other modules may rely on. TestProtobufAPI covers api/.
var public = regexp.MustCompile(`^` + regexp.QuoteMeta(module) + `/(client(/.*)?|agent|audit|server|server/devcluster)$`)

func TestGoAPI(t *testing.T) {
	t.Parallel()
	known := checkedPackages{}
	released := known.exported(t, releasedSource(t))
	if !slices.ContainsFunc(released.Packages, func(p *types.Package) bool { return p.Path() == module+"/client" }) {
		t.Fatalf("the packages of the release lack the SDK: %v", released.Packages)
	}
	requireSteps(t, incompatible(released, known.exported(t, repository)))
}

func TestGoAPIBreaksAreReported(t *testing.T) {
	t.Parallel()
	parse := func(declarations string) *apidiff.Module {
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, "client.go", "package client;"+declarations, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := new(types.Config).Check(module+"/client", set, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return &apidiff.Module{Path: module, Packages: []*types.Package{p}}
	}
	got := namesOf(incompatible(
		parse("func Dial(string) {}; type KV struct{}; func (*KV) Put() {}; type Request struct{ Path string }"),
		parse("func Dial(int) {}; type KV struct{}; func (*KV) List() {}; type Request struct{ Name string }")))
	slices.Sort(got)
	if want := []string{"Dial", "KV.Put", "Request.Path"}; !slices.Equal(got, want) {
		t.Errorf("the changed names are %v, want %v", got, want)
	}
}

// apidiffNoise turns "./client.(*KV).Put: removed" into "KV.Put".
var apidiffNoise = regexp.MustCompile(`^\./[\w/]+\.|[(*)]|[:,] .*`)

// incompatible returns the changes after which a program may not compile.
func incompatible(released, today *apidiff.Module) (changes []change) {
	for _, c := range apidiff.ModuleChanges(released, today).Changes {
		if !c.Compatible {
			changes = append(changes, change{apidiffNoise.ReplaceAllString(c.Message, ""), c.Message})
		}
	}
	return changes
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
