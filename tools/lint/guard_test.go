package lint

import (
	"go/ast"
	"go/token"
	"slices"
	"testing"
)

// A feature that opened values or waived the check of writes itself would bypass orders and
// requirements, and be missing from the manual's exemptions.
func TestOnlyTheGuardOpensValues(t *testing.T) {
	reserved, uses := []string{"OpenStored", "OpenFields", "OpenFieldsAt", "OpenVersions", "OpenSkim", "OpenValue", "OpenHidden", "OpenPending", "AllowAll", "Allowance"}, map[string]bool{}
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		if forTests(path) || !within(path, "core", "lifecycle", "govern", "server", "transport") {
			return
		}
		for n := range ast.Preorder(file) {
			if s, ok := n.(*ast.SelectorExpr); ok && slices.Contains(reserved, s.Sel.Name) {
				if uses[s.Sel.Name] = true; !within(path, "core/iam/guard") {
					t.Errorf("%s uses %s; use guard.Value or a guard.Exemption", set.Position(s.Pos()), s.Sel.Name)
				}
			}
		}
	})
	if len(uses) != len(reserved) {
		t.Errorf("only %v are in use; update the list", uses)
	}
}
