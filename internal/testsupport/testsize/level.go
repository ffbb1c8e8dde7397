package testsize

import (
	"flag"
	"fmt"
	"os"
	"testing"
)

// Variable is the environment variable that selects the level.
const Variable = "CONCLAVE_TEST_LEVEL"

// Level says which tests run. LevelCI includes LevelUnit, and LevelSoak includes LevelCI. The last
// two levels add their own tests to LevelSoak, whose sizes they use.
type Level string

// The values of Variable.
const (
	LevelUnit   Level = "unit"
	LevelCI     Level = "ci"
	LevelSoak   Level = "soak"
	LevelBench  Level = "bench"
	LevelStress Level = "stress"
)

// Command returns the command that runs a level, or "" for an unknown level.
func (l Level) Command() string {
	switch l {
	case LevelUnit:
		return "make test"
	case LevelCI:
		return "make test LEVEL=ci"
	case LevelSoak, LevelBench, LevelStress:
		return "make " + string(l)
	}
	return ""
}

// Includes reports whether a run at this level runs the tests that declare the other.
func (l Level) Includes(other Level) bool {
	switch other {
	case l, LevelUnit:
		return true
	case LevelCI:
		return l != LevelUnit
	case LevelSoak:
		return l.FullSize()
	}
	return false
}

// FullSize reports whether tests use their full sizes at this level.
func (l Level) FullSize() bool { return l != LevelUnit && l != LevelCI }

// current returns the level of this process. Without Variable, a go test command that names its
// tests gets LevelCI, because it would otherwise pass without running them.
func current() Level {
	switch level := Level(os.Getenv(Variable)); {
	case level.Command() != "":
		return level
	case level != "":
		panic(fmt.Sprintf("%s is %q; use unit, ci, soak, bench or stress", Variable, level))
	case hasFlag("test.run"), hasFlag("test.fuzz"), hasFlag("test.bench"):
		return LevelCI
	}
	return LevelUnit
}

func hasFlag(name string) bool {
	f := flag.Lookup(name)
	return f != nil && f.Value.String() != ""
}

// LevelAttribute is the attribute with which a skipped test names its level. tools/checks excuses
// no other skip.
const LevelAttribute = "level"

func skipUnless(t testing.TB, level Level, reason string) {
	t.Helper()
	if !current().Includes(level) {
		t.Attr(LevelAttribute, string(level))
		t.Skipf("runs in %s: %s", level.Command(), reason)
	}
}

// Heavy declares LevelCI. It is for a test that starts a server, several nodes, a database or a
// browser, or that tries every route. It is also for a test that needs root or an installed
// program, which Go's cache of results does not notice.
func Heavy(t testing.TB) {
	t.Helper()
	skipUnless(t, LevelCI, "it is slow, or needs more than Go")
}

// HeavyPackage declares LevelCI for a whole package. Call it from TestMain instead of m.Run.
// tools/checks finds the call in the source, so that make test does not even link the package.
func HeavyPackage(m *testing.M) (exitCode int) {
	flag.Parse()
	if current().Includes(LevelCI) {
		return m.Run()
	}
	// The go command repeats the warning in its summary. It caches no result without m.Run.
	fmt.Fprintf(os.Stderr, "The tests of this package run in %s.\ntesting: warning: no tests to run\n", LevelCI.Command())
	return 0
}

// FullOnly declares LevelSoak, for a reason such as "it needs MinIO".
func FullOnly(t testing.TB, reason string) {
	t.Helper()
	skipUnless(t, LevelSoak, reason)
}

// Bench declares LevelBench. It must be the first line of the test, where tools/checks looks for
// it.
func Bench(t testing.TB) {
	t.Helper()
	skipUnless(t, LevelBench, "it is a measurement")
}

// Stress declares LevelStress. It must be the first line of the test, where tools/checks looks for
// it.
func Stress(t testing.TB) {
	t.Helper()
	skipUnless(t, LevelStress, "it repeats other tests under load")
}
