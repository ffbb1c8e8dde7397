package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/conclave-secrets/conclave/"

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// tree is the source that a lint checks: the repository, or planted violations.
type tree struct {
	testing.TB
	parsed []sourceFile
}

type sourceFile struct {
	path string
	file *ast.File
	set  *token.FileSet
}

var parseRepository = sync.OnceValues(func() ([]sourceFile, error) { return parseTree(os.DirFS("../..")) })

func repository(t *testing.T) tree {
	t.Helper()
	parsed, err := parseRepository()
	if err != nil {
		t.Fatal(err)
	}
	return tree{t, parsed}
}

// files calls f for each file.
func (t tree) files(f func(path string, file *ast.File, set *token.FileSet)) {
	for _, p := range t.parsed {
		f(p.path, p.file, p.set)
	}
}

// parseTree parses the handwritten Go files.
func parseTree(source fs.FS) (parsed []sourceFile, err error) {
	err = fs.WalkDir(source, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if isSkipped(d.Name()) {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return nil
		}
		text, err := fs.ReadFile(source, path)
		if err != nil {
			return err
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, path, text, parser.ParseComments|parser.SkipObjectResolution)
		parsed = append(parsed, sourceFile{path, file, set})
		return err
	})
	return parsed, err
}

// isSkipped reports whether a directory with this name has no source to check.
func isSkipped(name string) bool {
	return name != "." && strings.HasPrefix(name, ".") || slices.Contains([]string{"testdata", "bin", "dist", "node_modules"}, name)
}

// within reports whether a path is one of the directories, or is inside one.
func within(path string, directories ...string) bool {
	return slices.ContainsFunc(directories, func(dir string) bool { return strings.HasPrefix(path+"/", dir+"/") })
}

// forTests reports whether a file is a test or helps other packages' tests.
func forTests(path string) bool {
	return strings.HasSuffix(path, "_test.go") || strings.Contains(path, "test/")
}

func TestPackagesSayWhatTheyAreFor(t *testing.T) {
	said := map[string]bool{}
	repository(t).files(func(path string, file *ast.File, _ *token.FileSet) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
		dir := filepath.Dir(path)
		said[dir] = said[dir] || file.Doc != nil
	})
	for dir, ok := range said {
		if !ok {
			t.Errorf("%s has no package comment", dir)
		}
	}
}

// Tests wait for something through internal/testsupport/testwait. A sleep is either too short on a
// slow machine or too long on a fast one.
func TestNoTestSleeps(t *testing.T) { checkSleeps(repository(t)) }

func checkSleeps(t tree) {
	t.files(func(path string, file *ast.File, set *token.FileSet) {
		if !strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "e2e/") {
			return
		}
		for _, spec := range file.Imports {
			if spec.Path.Value == `"testing/synctest"` {
				return // sleeps there cost no time
			}
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Sleep" {
				if p, ok := s.X.(*ast.Ident); ok && p.Name == "time" {
					t.Errorf("%s sleeps", set.Position(s.Pos()))
				}
			}
			return true
		})
	})
}

// forbid fails for each use of a function of another package that matches.
func forbid(t tree, in func(path string) bool, functions, why string) {
	t.Helper()
	match := regexp.MustCompile("^(" + functions + ")$")
	t.files(func(path string, file *ast.File, set *token.FileSet) {
		if strings.HasSuffix(path, "_test.go") || !in(path) {
			return
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				if p, ok := s.X.(*ast.Ident); ok && match.MatchString(p.Name+"."+s.Sel.Name) {
					t.Errorf("%s uses %s.%s: %s", set.Position(s.Pos()), p.Name, s.Sel.Name, why)
				}
			}
			return true
		})
	})
}

func TestOnlyCommandsPrint(t *testing.T) { checkPrints(repository(t)) }

func checkPrints(t tree) {
	forbid(t, func(path string) bool { return !strings.HasPrefix(path, "cmd/") && !strings.HasPrefix(path, "e2e/") },
		`fmt\.Print.*|log\.(Print|Fatal|Panic).*`, "return it, or log it by the logger that was handed in")
}

// Routes say themselves how Vault's API spells them (engine.Vault), so that an endpoint is stated
// in one place. The HTTP edge knows those alone that answer while a node is sealed.
func TestTheHTTPEdgeKnowsNoPathsOfDomains(t *testing.T) {
	domains := regexp.MustCompile(`^(/?v1/)?/?(sys|auth|identity|cubbyhole)/`)
	sealed := regexp.MustCompile(`^(/v1/)?sys/(health|seal-status|init|unseal|leader)$`)
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		if filepath.Dir(path) != "transport/vaulthttp" || strings.HasSuffix(path, "_test.go") {
			return
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
				if text, _ := strconv.Unquote(l.Value); domains.MatchString(text) && !sealed.MatchString(text) {
					t.Errorf("%s names %s: let its route say what Vault's API shows, by InVault", set.Position(l.Pos()), text)
				}
			}
			return true
		})
	})
}

// Every node must come to the same state from the same log.
func TestApplyIsDeterministic(t *testing.T) {
	forbid(repository(t), func(path string) bool { return strings.HasPrefix(path, "fsm/") },
		`time\.(Now|Since|Until)|os\.(Getenv|LookupEnv|Hostname)|rand\.(Int|Uint|Float|Perm|Shuffle|Text|Read).*|rand\.N`, "nodes would differ")
}

// What is committed must not depend on the machine that it was written on.
func TestNoMachinePaths(t *testing.T) {
	home := regexp.MustCompile(`(^|[^\w.])/(root|work|home/\w+)/`)
	repository(t).files(func(path string, _ *ast.File, _ *token.FileSet) {
		if path == "tools/lint/lint_test.go" {
			return
		}
		text, err := os.ReadFile(filepath.Join(root(t), path))
		if err != nil {
			t.Fatal(err)
		}
		if found := home.Find(text); found != nil {
			t.Errorf("%s names a folder of one machine: %s", path, found)
		}
	})
}
