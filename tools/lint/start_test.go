package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// Every command runs the initializers of all packages (docs/internals/design/code.md#startup).
func TestNothingIsCompiledAtStartup(t *testing.T) { checkStartup(repository(t)) }

func checkStartup(t tree) {
	t.files(func(path string, file *ast.File, set *token.FileSet) {
		if forTests(path) || within(path, "e2e", "examples", "tools/checks", "tools/comments", "internal/testsupport/testguide") {
			return
		}
		var visit func(ast.Node) bool
		visit = func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				return n.Recv == nil && n.Name.Name == "init"
			case *ast.FuncLit:
				return false
			case *ast.CallExpr:
				if called, ok := n.Fun.(*ast.FuncLit); ok {
					ast.Inspect(called.Body, visit)
				}
				switch name := types.ExprString(n.Fun); {
				case name == "regexp.MustCompile", name == "regexp.Compile":
					t.Errorf("%s calls %s at the start of every command; use lazyregexp.New", set.Position(n.Pos()), name)
				case name == "template.New", strings.HasPrefix(name, "template.Parse"), strings.HasSuffix(name, ".Engine"):
					t.Errorf("%s calls %s at the start of every command; use sync.OnceValue", set.Position(n.Pos()), name)
				}
			}
			return true
		}
		ast.Inspect(file, visit)
	})
}

func TestStartupLintFindsOnlyInitializers(t *testing.T) {
	for source, want := range map[string]bool{
		`var a = regexp.MustCompile("a")`:                           true,
		`var a = []kind{{form: regexp.MustCompile("a")}}`:           true,
		`var a = func() any { return regexp.MustCompile("a") }()`:   true,
		`func init() { a = regexp.MustCompile("a") }`:               true,
		`var a = template.Must(template.New("").Parse("a"))`:        true,
		`var a = kv.Engine()`:                                       true,
		`var a = lazyregexp.New("a")`:                               false,
		`var a = sync.OnceValue(func() any { return kv.Engine() })`: false,
		`func f(a string) { regexp.MustCompile(a) }`:                false,
	} {
		if got := finds(t, checkStartup, "core/planted.go", source); got != want {
			t.Errorf("%s: rejected is %v", source, got)
		}
	}
}

func TestOnePackageSetsTheCollector(t *testing.T) {
	forbid(repository(t), func(path string) bool { return !within(path, "cmd/conclave/internal/collector") },
		`debug\.SetGCPercent`, "the first collection would undo it; use collector.SetPercent")
}
