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
	"testing"
)

const module = "github.com/conclave-secrets/conclave/"

// layers says what each folder may import of this module, itself and what lies in it aside. api,
// internal/fault and internal/inject are open to all. The longest name that fits a folder counts. A
// folder that is not named fails.
var layers = map[string]string{
	"api":       "",
	"internal":  "",
	"crypto":    "",
	"fsm":       "crypto",
	"cluster":   "fsm crypto",
	"seal":      "crypto",
	"audit":     "crypto",
	"engine":    "crypto",
	"auth":      "engine crypto",
	"core":      "govern lifecycle core engine audit seal cluster fsm crypto",
	"lifecycle": "core engine audit seal cluster fsm crypto",
	"govern":    "lifecycle core engine audit seal cluster fsm crypto",
	// The compiler keeps the domains below core free of cycles. These packages are below all
	// domains.
	"core/state":  "engine seal fsm crypto",
	"core/policy": "engine crypto",
	// The CLI imports it, so it must not import the rest of core.
	"core/operate/snapshot/snapfile": "core/state seal fsm crypto",
	"transport":                      "core engine audit seal cluster fsm crypto",
	"server":                         "govern lifecycle transport core engine auth audit seal cluster fsm crypto client web",
	"client":                         "crypto",
	"client/clienttest":              "client server crypto",
	"client/faketest":                "client engine transport crypto",
	// An import asks the engines what they would take, so that it can tell before it writes.
	"client/vaultimport":  "client core engine auth crypto",
	"agent":               "client",
	"cmd/conclave":        "client agent scan web crypto audit server core/operate/snapshot/snapfile",
	"cmd/conclave-pkcs11": "",
	"e2e":                 "client crypto server auth audit cmd fsm cluster core engine seal transport scan lifecycle",
	"web":                 "client",
	"scan":                "",
	// Evidence packs are signed with the key of the audit checkpoints.
	"internal/evidencepack": "audit",
	// An import checks the limits of the KV engine before it writes.
	"internal/clientside/cloudimport": "client engine",
	// The injector and the sync controller are clients, as the agent is.
	"internal/clientside/demo":       "client",
	"internal/clientside/kubernetes": "client agent",
	"deploy":                         "",
	"examples":                       "client",
}

// serverSide lists the command packages that may import each server-side layer.
var serverSide = map[string][]string{"server": {"node"}, "audit": {"auditlog", "snapshot"}}

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// files calls f for each file of our own Go code.
func files(t *testing.T, f func(path string, file *ast.File, set *token.FileSet)) {
	t.Helper()
	dir := root(t)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name := d.Name(); path != dir && (strings.HasPrefix(name, ".") || name == "testdata" || name == "bin" || name == "dist" || name == "node_modules") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return nil
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		f(filepath.ToSlash(rel), file, set)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// layerOf returns the name in layers that a folder belongs to.
func layerOf(folder string) (string, bool) {
	for f := folder; f != "."; f = filepath.Dir(f) {
		if _, ok := layers[f]; ok {
			return f, true
		}
	}
	return "", false
}

func allowed(from, to string) bool {
	if to == "api" || strings.HasPrefix(to, "internal") || from == to {
		return true
	}
	for name := range strings.FieldsSeq(layers[from]) {
		if to == name || strings.HasPrefix(to, name+"/") {
			return true
		}
	}
	return false
}

var sharedByEngines = []string{"engine/awsaccount", "engine/nametemplate", "engine/schema"}

// engineOf returns the engine or auth method that a file or folder belongs to, or nothing.
func engineOf(path string) string {
	parts := strings.Split(path, "/")
	if !slices.Contains(sharedByEngines, path) && (parts[0] == "engine" || parts[0] == "auth") && len(parts) > 1 && !strings.HasSuffix(parts[1], ".go") {
		return parts[0] + "/" + parts[1]
	}
	return ""
}

// forTests reports whether a file is a test or helps other packages' tests.
func forTests(path string) bool {
	return strings.HasSuffix(path, "_test.go") || strings.HasSuffix(filepath.Dir(path), "test")
}

func TestImportsGoDownOnly(t *testing.T) {
	files(t, func(path string, file *ast.File, _ *token.FileSet) {
		from, ok := layerOf(filepath.Dir(path))
		if !ok {
			t.Errorf("%s: the folder has no place of its own in layers; give it one in internal/lint/lint_test.go", path)
			return
		}
		for _, spec := range file.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value)
			folder, ours := strings.CutPrefix(imported, module)
			if !ours {
				continue
			}
			to, _ := layerOf(folder)
			switch {
			case strings.HasSuffix(path, "_test.go") && (from == "core" || from == "govern" || from == "lifecycle" || from == "web" || from == "cmd/conclave" || to == "client/clienttest" || folder == "server/devcluster" || folder == "client/awsauth" || from == "transport" && to == "auth"): // tests use the real thing
			case strings.HasSuffix(path, "_test.go") && strings.HasSuffix(engineOf(path), "/ldap") && (to == "core" || to == "fsm"): // lockouts and leases on real directories
			case from == "cmd/conclave" && serverSide[to] != nil && !slices.Contains(serverSide[to], filepath.Base(filepath.Dir(path))):
				t.Errorf("%s imports %s: only the command packages %v may", path, folder, serverSide[to])
			case !forTests(path) && from != "server" && from != "client/vaultimport" && from != "internal/clientside/cloudimport" && engineOf(folder) != "" && engineOf(folder) != engineOf(path):
				t.Errorf("%s imports %s: only the list in server and the import know the engines", path, folder)
			case !allowed(from, to):
				t.Errorf("%s imports %s, which is not below it", path, folder)
			}
		}
	})
}

func TestPackagesSayWhatTheyAreFor(t *testing.T) {
	said := map[string]bool{}
	files(t, func(path string, file *ast.File, _ *token.FileSet) {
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

// Tests wait for something through internal/testwait. A sleep is either too short on a slow machine
// or too long on a fast one.
func TestNoTestSleeps(t *testing.T) {
	files(t, func(path string, file *ast.File, set *token.FileSet) {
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
func forbid(t *testing.T, in func(path string) bool, functions, why string) {
	t.Helper()
	match := regexp.MustCompile("^(" + functions + ")$")
	files(t, func(path string, file *ast.File, set *token.FileSet) {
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

func TestOnlyCommandsPrint(t *testing.T) {
	forbid(t, func(path string) bool { return !strings.HasPrefix(path, "cmd/") && !strings.HasPrefix(path, "e2e/") },
		`fmt\.Print.*|log\.(Print|Fatal|Panic).*`, "return it, or log it by the logger that was handed in")
}

// Routes say themselves how Vault's API spells them (engine.Vault), so that an endpoint is stated
// in one place. The HTTP edge knows those alone that answer while a node is sealed.
func TestTheHTTPEdgeKnowsNoPathsOfDomains(t *testing.T) {
	domains := regexp.MustCompile(`^(/?v1/)?/?(sys|auth|identity|cubbyhole)/`)
	sealed := regexp.MustCompile(`^(/v1/)?sys/(health|seal-status|init|unseal|leader)$`)
	files(t, func(path string, file *ast.File, set *token.FileSet) {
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

// A domain that proposes directly is likely to hold the keys meanwhile, which delays sealing. The
// request path in core itself keeps them for its audit records, and has a deadline.
func TestDomainsCommitThroughPackageDomain(t *testing.T) {
	files(t, func(path string, file *ast.File, set *token.FileSet) {
		if !strings.HasPrefix(path, "core/") || filepath.Dir(path) == "core" || forTests(path) || path == "core/domain/change.go" {
			return
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Propose" {
				if of, ok := s.X.(*ast.Ident); !ok || of.Name != "values" { // engine.Values has a Propose too, which commits nothing
					t.Errorf("%s calls Propose: use domain.Change or domain.Try", set.Position(s.Pos()))
				}
			}
			return true
		})
	})
}

// Routes return stored values, so a handler runs in one place, after authorization. The
// exception is lifecycle/app, which authorizes its own changes of roles and policies, and runs no route
// of a secrets engine (ADR 61).
func TestRoutesRunInOnePlace(t *testing.T) {
	var places []string
	files(t, func(path string, file *ast.File, set *token.FileSet) {
		if top, _, _ := strings.Cut(path, "/"); forTests(path) || path == "lifecycle/app/app.go" || top != "core" && top != "server" && top != "transport" {
			return
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 3 { // the Handle of other types takes 2 or 4
				if s, ok := call.Fun.(*ast.SelectorExpr); ok && s.Sel.Name == "Handle" {
					places = append(places, set.Position(s.Pos()).String())
				}
			}
			return true
		})
	})
	if len(places) != 1 {
		t.Errorf("Route.Handle is called at %q: send a request through Core.Do, which authorizes it", places)
	}
}

// Every node must come to the same state from the same log.
func TestApplyIsDeterministic(t *testing.T) {
	forbid(t, func(path string) bool { return strings.HasPrefix(path, "fsm/") },
		`time\.(Now|Since|Until)|os\.(Getenv|LookupEnv|Hostname)|rand\.(Int|Uint|Float|Perm|Shuffle|Text|Read).*|rand\.N`, "nodes would differ")
}

// What is committed must not depend on the machine that it was written on.
func TestNoMachinePaths(t *testing.T) {
	home := regexp.MustCompile(`(^|[^\w.])/(root|work|home/\w+)/`)
	files(t, func(path string, _ *ast.File, _ *token.FileSet) {
		if path == "internal/lint/lint_test.go" {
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
