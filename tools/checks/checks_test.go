package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPassingProject(t *testing.T) {
	project(t, "", "", map[string]string{
		"unit/speed_test.go": testFile("unit", `func BenchmarkUnit(b *testing.B) { b.Skip() }`),
	})
	expect(t, "unit", true, "1 passed, 0 failed, 0 skipped")
	expect(t, "ci", true, "PASS  G1  Both work.", "SOAK  G1  It lasts.", "More tests run in: make bench, make soak", "2 passed, 0 failed, 0 skipped")
	expect(t, "soak G1", true, "PASS  G1  It lasts.", "result: 9 rounds", "3 passed")
	expect(t, "bench flow", true, "figure: 3 s", "1 passed")
	expect(t, "bench ./unit", false, "--- FAIL: unit.BenchmarkUnit")
	expect(t, "stress", false, "make stress has no test")
	expect(t, "nightly", false, "the level must be")
}

func TestSkippedTestsFailOnlyInCI(t *testing.T) {
	project(t, `t.Run("part", func(t *testing.T) { t.Log("first"); t.Skip("needs x (Debian package y)") })`, "", nil)
	expect(t, "unit", true, "Skipped: needs x (Debian package y)\n  unit.TestUnit/part")
	expect(t, "ci ./unit", true, "0 passed, 0 failed, 1 skipped")
	expect(t, "ci", false, "SKIP  G1  Both work.", "Incomplete:\n  unit.TestUnit/part was skipped: needs x")
	for range 2 { // the first result must not be kept
		expect(t, "soak ./unit", false, "unit.TestUnit/part was skipped")
	}
}

func TestHeavyTestsRunInCI(t *testing.T) {
	project(t, "", "", map[string]string{
		"nodes/nodes_test.go": testFile("nodes", `func TestNodes(t *testing.T) { t.Parallel(); testsize.Heavy(t); t.Error("no quorum") }`),
		"web/web_test.go": testFile("web", "func TestMain(m *testing.M) { testsize.HeavyPackage(m) }\n"+
			`func TestPage(t *testing.T) { t.Error("no page") }`),
	})
	if out := expect(t, "unit", true, "More tests run in: make test LEVEL=ci", "1 passed, 0 failed, 0 skipped"); strings.Contains(out, "web") {
		t.Errorf("the first level has linked a heavy package:\n%s", out)
	}
	expect(t, "ci", false, "--- FAIL: nodes.TestNodes", "no quorum", "--- FAIL: web.TestPage", "2 passed, 2 failed")

	// Plain go test must say that it ran nothing, and must not cache that as a success.
	for _, tt := range []struct{ command, want string }{
		{"CONCLAVE_TEST_LEVEL= go test ./web", "[no tests to run]"},
		{"CONCLAVE_TEST_LEVEL=ci go test ./web", "no page"},
		{"CONCLAVE_TEST_LEVEL= go test ./web -run Page", "no page"},
	} {
		if out, _ := exec.Command("sh", "-c", tt.command+" -vet=off").CombinedOutput(); !strings.Contains(string(out), tt.want) {
			t.Errorf("%s does not print %q:\n%s", tt.command, tt.want, out)
		}
	}
}

func TestMisplacedBenchMarkFailsInCI(t *testing.T) {
	project(t, `t.Parallel(); testsize.Bench(t)`, "", nil)
	expect(t, "ci", false, "unit.TestUnit never runs")
}

func TestGuaranteeWithoutATestInCIFails(t *testing.T) {
	project(t, "", "", map[string]string{tablePath: "G1\tIt works.\tunit.TestUnit\nG2\tIt lasts.\te2e/flow.TestLong\n"})
	expect(t, "ci", false, "no test of G2 passed")
}

func TestOnlyChangedPackagesRunAgain(t *testing.T) {
	project(t, "", "", map[string]string{"other/other_test.go": testFile("other", "func TestOther(t *testing.T) {}")})
	expect(t, "unit", true, "2 passed")
	write(t, "other/other_test.go", testFile("other", "func TestOther(t *testing.T) { t.Fail() }"))
	expect(t, "unit", false, "unit  unchanged", "--- FAIL: other.TestOther")
	for range 2 {
		if out := expect(t, "ci ./unit", true); strings.Contains(out, "unchanged") {
			t.Errorf("CI used a cached result:\n%s", out)
		}
	}
}

func TestProgressWhileNothingEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := startProgress(&out, 2)
		pass := func() { <-time.After(quietPeriod + time.Second) }
		pass()
		p.started("a")
		p.started("b")
		p.ended("a", "ok", "1.0s")
		pass()
		p.stop()
		const want = "Testing 2 packages. Compiling them for the first time takes minutes.\n" +
			"[0/2] compiling\n[1/2] ok    a  1.0s\n[1/2] in progress: b\n"
		if out.String() != want {
			t.Errorf("printed:\n%s\nwant:\n%s", &out, want)
		}
	})
}

func TestTestThatNoRunCompilesFails(t *testing.T) {
	project(t, "", "", map[string]string{
		"unit/hidden_test.go":   "//go:build never\n\npackage unit\nfunc TestHidden(t *testing.T) {}\n",
		"hidden/hidden_test.go": "//go:build never\n\npackage hidden\nfunc TestHidden(t *testing.T) {}\n",
	})
	expect(t, "ci", false, "unit.TestHidden did not run", "hidden.TestHidden did not run")
}

func TestFailuresArePrinted(t *testing.T) {
	project(t, `t.Error("wrong value")`, `go panic("crash"); select {}`, nil)
	expect(t, "unit", false, "--- FAIL: unit.TestUnit", "wrong value", "0 passed, 1 failed")
	expect(t, "ci", false, "FAIL  G1  Both work.", "panic: crash", "unit.TestUnit failed", "e2e/flow.TestFlow failed", "e2e/flow.TestLong did not run")
}

func TestNoFilterHidesAFailure(t *testing.T) {
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -skip=/bad -run=Other")
	project(t, `t.Run("bad", func(t *testing.T) { t.Fail() })`, "", map[string]string{
		"example/example_test.go": "package example\nfunc Example() {\n// Output: something\n}\n",
	})
	expect(t, "unit", false, "--- FAIL: unit.TestUnit/bad", "--- FAIL: example.Example")
}

func TestBuildErrorsFail(t *testing.T) {
	project(t, "nothing()", "", nil)
	expect(t, "unit", false, "undefined: nothing")
}

func TestWrongRowsAreNamed(t *testing.T) {
	const good = "G1\tText.\tunit.Test*\n"
	for row, want := range map[string]string{
		"G1\tText.\tunit.TestGone": ":2: no test matches unit.TestGone",
		"-\tText.\tunit.Test*":     "lists only guarantees",
		"G1 Text. unit.TestUnit":   "3 columns",
	} {
		if _, err := parseTable(good+row, []test{{"unit", "TestUnit"}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", row, err, want)
		}
	}
}

func TestChosenTests(t *testing.T) {
	project(t, `t.Run("good", func(*testing.T) {}); t.Run("bad", func(t *testing.T) { t.Fail() })`, "", map[string]string{
		"bare/bare.go":       "package bare\n",
		"both/plain_test.go": testFile("both", "var tagged bool\nfunc TestUntagged(t *testing.T) { if tagged { t.Fail() } }"),
		"both/off_test.go":   "//go:build faults\n\n" + testFile("both", "func init() { tagged = true }\nfunc TestOff(t *testing.T) {}"),
	})
	expect(t, "ci -run=Flow flow", true, "1 passed, 0 failed, 0 skipped")
	expect(t, "ci -run=Unit", false, "--- FAIL: unit.TestUnit/bad")
	expect(t, "ci -run=Unit/good ./...", true, "1 passed")
	expect(t, "ci ./both", true, "2 passed")
	expect(t, "unit ./both", true, "1 passed")
	expect(t, "ci -run=Typo ./both", false, `has no test for T="./both" and RUN="Typo"`)
	expect(t, "ci -run=Unit/typo", false, `no subtest matches "Unit/typo"`)
	expect(t, "ci ./bare", false, "has no test")
	expect(t, "ci G2", false, "has no guarantee G2")
	expect(t, "ci unit", false, "there is no directory e2e/unit")
}
