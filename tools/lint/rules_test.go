package lint

import (
	"go/ast"
	"go/token"
	"strings"
	"testing"
)

// A feature that interprets these itself gets its own answer to whether a value has leaked or
// works.
func TestOnlyTheInventoryEvaluatesMarks(t *testing.T) {
	outsideInventory := func(path string) bool { return aboveDomain(path) && !within(path, "core/credential/inventory") }
	for _, name := range []string{"CompromiseRecord", "RetiredVersion", "SupersededVersion"} {
		repository(t).selectors(outsideInventory, name, func(x string, at token.Position) {
			if x != "exposure" { // the name of the key, which rotations write
				t.Errorf("%s uses %s; use inventory.StatusOf", at, name)
			}
		})
	}
}

func TestOnlyOneFunctionAddsTheNamespaceToEvents(t *testing.T) {
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		if !aboveDomain(path) || path == "core/state/audit.go" {
			return
		}
		for n := range ast.Preorder(file) {
			field, ok := n.(*ast.KeyValueExpr)
			if !ok {
				continue
			}
			if value, ok := field.Value.(*ast.BasicLit); ok && value.Value == `"namespace_id"` {
				t.Errorf("%s adds a namespace to an event; use Tx.Audit or Host.NoteIn", set.Position(field.Pos()))
			}
		}
	})
}

// A build tag cannot hide these, because their tests use the code as it is shipped.
func TestOnlyTestsWeakenPasswordHashes(t *testing.T) {
	isShipped := func(path string) bool { return !strings.HasSuffix(path, "_test.go") }
	for _, name := range []string{"Weaken", "WeakEngine"} {
		repository(t).selectors(isShipped, name, func(x string, at token.Position) {
			t.Errorf("%s uses %s.%s, which is only for tests", at, x, name)
		})
	}
}
