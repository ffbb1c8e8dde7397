package fsm

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// allowed lists what looks undetermined in this package and is not, with the reason.
var allowed = map[string]string{
	`ahead.go: go statement`:                    "the deriver gets the same changes in the same order, and finishes before the state is published",
	`digest.go: import "math/rand/v2"`:          "a generator specified to the bit, seeded by the record alone",
	`snapshot.go: range over something unknown`: "State.Scan, in the order of the names",
	`wait.go: select`:                           "readers wait, Apply does not",
}

// TestDeterminism reads the source: what Apply does may follow from the log alone, else the nodes
// drift apart (B13). It holds for the whole package, so that nothing has to know which function
// Apply calls.
func TestDeterminism(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	sources := map[string]any{}
	for _, name := range files {
		if !strings.HasSuffix(name, "_test.go") {
			sources[name] = nil
		}
	}
	used := map[string]bool{}
	for _, found := range undetermined(t, sources) {
		if allowed[found] == "" {
			t.Errorf("%s: two nodes may come to different results", found)
		}
		used[found] = true
	}
	for found := range allowed {
		if !used[found] {
			t.Errorf("%s: allowed, but no longer there", found)
		}
	}
}

func TestDeterminismFinds(t *testing.T) {
	t.Parallel()
	const source = `package x
import ("time"; "os"; "slices")
type index map[string]int
type holder struct{ m index }
func f(h holder) {
	for range h.m {}
	for range slices.Values([]int{}) {}
	for range 3 { go f(h) }
	select {}
}`
	got := undetermined(t, map[string]any{"x.go": source})
	want := []string{
		`x.go: go statement`, `x.go: import "os"`, `x.go: import "time"`, `x.go: range over a map`,
		`x.go: range over something unknown`, `x.go: select`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}

// undetermined returns, sorted, whatever in the files may differ between two runs. A nil source is
// read from its file.
func undetermined(t *testing.T, sources map[string]any) (found []string) {
	t.Helper()
	set := token.NewFileSet()
	var files []*ast.File
	for name, source := range sources {
		file, err := parser.ParseFile(set, name, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	// Imports are not resolved: the types that matter here are declared in the package or in none.
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	config := types.Config{Importer: noImports{}, Error: func(error) {}}
	_, _ = config.Check("fsm", set, files, info)
	for _, file := range files {
		for node := range ast.Preorder(file) {
			if what := suspicion(node, info); what != "" {
				found = append(found, set.Position(node.Pos()).Filename+": "+what)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func suspicion(node ast.Node, info *types.Info) string {
	switch n := node.(type) {
	case *ast.ImportSpec:
		if slices.Contains([]string{`"time"`, `"os"`, `"math/rand"`, `"math/rand/v2"`, `"crypto/rand"`, `"maps"`, `"runtime"`}, n.Path.Value) {
			return "import " + n.Path.Value
		}
	case *ast.GoStmt:
		return "go statement"
	case *ast.SelectStmt:
		return "select"
	case *ast.RangeStmt:
		switch kind := info.TypeOf(n.X); {
		case kind == nil || kind == types.Typ[types.Invalid]:
			return "range over something unknown"
		default:
			if _, ok := kind.Underlying().(*types.Map); ok {
				return "range over a map"
			}
		}
	}
	return ""
}

type noImports struct{}

func (noImports) Import(path string) (*types.Package, error) {
	return nil, fmt.Errorf("%s is not looked at", path)
}
