package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"
)

// aboveDomain reports whether a file is product code in a layer that may import core/domain. It
// follows the table of layers, so that a new group of features is checked too.
func aboveDomain(path string) bool {
	layer, _ := layerOf(filepath.Dir(path))
	return !forTests(path) && !within(path, "e2e", "client") && (within(path, "core") || allowed(layer, "core"))
}

// selectors calls f for each expression of the form x.name in the selected files.
func (t tree) selectors(selected func(path string) bool, name string, f func(x string, at token.Position)) {
	t.files(func(path string, file *ast.File, set *token.FileSet) {
		if !selected(path) {
			return
		}
		for n := range ast.Preorder(file) {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == name {
				f(types.ExprString(s.X), set.Position(s.Pos()))
			}
		}
	})
}

// A domain that proposes directly is likely to hold the keys meanwhile, which delays sealing. The
// request path keeps them for its audit records, and has a deadline.
func TestDomainsCommitThroughPackageDomain(t *testing.T) { checkCommits(repository(t)) }

func checkCommits(t tree) {
	selected := func(path string) bool {
		commits := filepath.Dir(path) == "core" || path == "core/domain/change.go" || path == "core/precedence/precedence.go"
		return aboveDomain(path) && !commits
	}
	t.selectors(selected, "Propose", func(x string, at token.Position) {
		if x != "values" { // engine.Values has a Propose too, which commits nothing
			t.Errorf("%s calls Propose: use domain.Change or domain.Try", at)
		}
	})
}

func TestDomainsAskThroughPackageMember(t *testing.T) { checkAsks(repository(t)) }

func checkAsks(t tree) {
	selected := func(path string) bool {
		return aboveDomain(path) && filepath.Dir(path) != "core" && path != "core/operate/member/ask.go"
	}
	t.selectors(selected, "Ask", func(x string, at token.Position) {
		if strings.HasSuffix(strings.ToLower(x), "host") {
			t.Errorf("%s calls Host.Ask: use member.AskAll, which reports why a node gave no response", at)
		}
	})
}

// Routes return stored values, so a handler runs in one place, after authorization. The exception
// is lifecycle/app, which authorizes its own changes of roles and policies, and runs no route of a
// secrets engine (docs/internals/design/access.md#apps). lifecycle/move runs only requests that
// core authorizes for it (docs/internals/design/access.md#route-impact). core/credential/variables
// returns only values that the policies and guards let its caller read. lifecycle/servers runs
// only metadata routes. server/export serves no request: it reads a snapshot with its key shares.
func TestRoutesRunInOnePlace(t *testing.T) { checkHandlers(repository(t)) }

func checkHandlers(t tree) {
	var places []string
	t.files(func(path string, file *ast.File, set *token.FileSet) {
		if !aboveDomain(path) || path == "lifecycle/app/app.go" || path == "lifecycle/move/plan.go" || path == "lifecycle/variables/request.go" || path == "core/credential/variables/open.go" ||
			path == "lifecycle/servers/metadata.go" || path == "server/export/record.go" {
			return
		}
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 3 { // the Handle of other types takes 2 or 4
				if s, ok := call.Fun.(*ast.SelectorExpr); ok && s.Sel.Name == "Handle" {
					places = append(places, set.Position(s.Pos()).String())
				}
			}
		}
	})
	if len(places) != 1 || !strings.HasPrefix(places[0], "core/operate.go:") {
		t.Errorf("Route.Handle is called at %q: send a request through Core.Do, which authorizes it", places)
	}
}
