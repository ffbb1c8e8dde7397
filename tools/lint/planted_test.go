package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// recorder collects the complaints of a lint.
type recorder struct {
	testing.TB
	complaints string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.complaints += fmt.Sprintf(format+"\n", args...)
}

// finds reports whether a lint names a file that consists of the given declarations.
func finds(t *testing.T, lint func(tree), path, declarations string) bool {
	parsed, err := parseTree(fstest.MapFS{path: {Data: []byte("package p\n" + declarations)}})
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{TB: t}
	lint(tree{r, parsed})
	return strings.Contains(r.complaints, path)
}

// A lint that selects files by path stops checking a package that moves, without failing.
func TestLintsReachEveryDomain(t *testing.T) {
	directories := map[string]bool{}
	repository(t).files(func(path string, file *ast.File, _ *token.FileSet) {
		dir := filepath.Dir(path)
		isDomain := slices.ContainsFunc(file.Imports, func(spec *ast.ImportSpec) bool { return spec.Path.Value == strconv.Quote(module+"core/domain") })
		if !forTests(path) && dir != "core" && (isDomain || within(path, "core", "lifecycle", "govern")) {
			directories[dir] = true
		}
	})
	if len(directories) == 0 {
		t.Fatal("no domain was found")
	}
	for _, c := range []struct {
		lint            func(tree)
		file, violation string
	}{
		{checkCommits, "planted.go", "func f() { s.host.Node().Propose(ctx, txn) }"},
		{checkAsks, "planted.go", "func f() { s.Host.Ask(ctx, server, query) }"},
		{checkHandlers, "planted.go", "func f() { t.Route.Handle(ctx, call, input) }"},
		{checkPrints, "planted.go", "func f() { fmt.Println() }"},
		{checkSleeps, "planted_test.go", "func f() { time.Sleep(1) }"},
		{checkFuzzTargets, "planted.go", "func parsePlanted(b []byte) {}"},
		{checkLayers, "planted.go", "import " + strconv.Quote(module+"client")},
	} {
		for dir := range directories {
			if !finds(t, c.lint, dir+"/"+c.file, c.violation) {
				t.Errorf("no lint rejects %q in %s", c.violation, dir)
			}
		}
	}
}

func TestLayersRejectUpwardImports(t *testing.T) {
	rejects := func(from, to string) bool {
		return finds(t, checkLayers, from+"/planted.go", "import "+strconv.Quote(module+to))
	}
	ascending := []string{
		"core/approval/required", "core/iam/token", "core/approval", "core/operate/member", "core/auditlog/checkpoint",
		"core/credential/lease", "core", "lifecycle/rotation", "govern/findings", "server/features",
	}
	for i, from := range ascending {
		for j, to := range ascending {
			if got := rejects(from, to); got != (j > i) {
				t.Errorf("%s imports %s: rejected is %v", from, to, got)
			}
		}
	}
	for from, to := range map[string]string{
		"internal/queue":    "client",
		"internal/sleep":    "agent",
		"internal/cloud":    "setup/demo",
		"server":            "kubernetes/injector",
		"setup/demo":        "core",
		"transport/grpcapi": "govern/findings",
		"core/ungrouped":    "core/state",
	} {
		if !rejects(from, to) {
			t.Errorf("%s may import %s", from, to)
		}
	}
}
