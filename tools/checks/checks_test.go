package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// project makes a module with two packages and changes into it. The bodies are those of
// unit.TestUnit and e2e/flow.TestFlow; TestLong is left to make soak.
func project(t *testing.T, unit, flow string, more map[string]string) {
	t.Chdir(t.TempDir())
	files := map[string]string{
		"go.mod":            "module " + strings.TrimSuffix(module, "/") + "\n\ngo 1.26\n",
		"unit/unit_test.go": "package unit\nimport \"testing\"\nfunc TestUnit(t *testing.T) {" + unit + "}\n",
		"e2e/flow/flow_test.go": "package flow\nimport (\"os\"; \"testing\")\nfunc TestFlow(t *testing.T) {" + flow + "}\n" +
			"func TestLong(t *testing.T) { if os.Getenv(\"CONCLAVE_TEST_FULL\") == \"\" { t.Skip(\"long\") }; t.Attr(\"figure\", \"3 s\") }\n",
		tablePath: "a\tboth\tG1\tci\tBoth work.\tunit.TestUnit e2e/flow.TestFlow\n" +
			"a\tlong\t-\tsoak\tIt lasts.\te2e/flow.TestLong\n" +
			"b\tspeed\t-\tbench\tIts speed.\te2e/flow.TestLong\n",
	}
	for _, set := range []map[string]string{files, more} {
		for name, text := range set {
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func expect(t *testing.T, command string, succeeds bool, texts ...string) string {
	t.Helper()
	var out strings.Builder
	err := run(&out, strings.Fields(command))
	if (err == nil) != succeeds {
		t.Errorf("%s: error %v, want success: %v\n%s", command, err, succeeds, &out)
	}
	for _, text := range texts {
		if !strings.Contains(fmt.Sprint(&out, err), text) {
			t.Errorf("%s does not print %q:\n%s%v", command, text, &out, err)
		}
	}
	return out.String()
}

func TestPassingProject(t *testing.T) {
	project(t, "", "", nil)
	expect(t, "verdicts", false, "run make test and make accept first")
	expect(t, "test", true, "1 passed, 0 failed, 0 skipped")
	expect(t, "accept", true, "PASS    a/both  Both work. (Without its 1 tests in make test.)")
	expect(t, "verdicts", true, "PASS    a/both  Both work.\n", "a/long  Runs only in make soak.", "2 passed, 0 failed, 1 skipped")
	expect(t, "soak a/long", true, "PASS    a/long", "figure: 3 s")
	if out := expect(t, "bench", true, "FIGURE  b/speed", "figure: 3 s"); strings.Contains(out, "PASS") {
		t.Errorf("a measurement passes:\n%s", out)
	}
	expect(t, "accept b", false, `nothing to run for "b"`, "one of: a")
}

func TestSkippedTestsFailOnlyInCI(t *testing.T) {
	project(t, `t.Run("part", func(t *testing.T) { t.Log("first"); t.Skip("needs x (Debian package y)") })`, "", nil)
	expect(t, "test", true, "Skipped: needs x (Debian package y)\n  unit.TestUnit/part")
	expect(t, "accept", true)
	expect(t, "verdicts", false, "SKIP    a/both", "FAIL  unit.TestUnit/part was skipped: needs x")
	expect(t, "soak G1", false, "incomplete")
}

// heavyProject adds a package with the real testsize.Heavy and a test with the given body.
func heavyProject(t *testing.T, body string) {
	source, err := os.ReadFile("../../internal/testsupport/testsize/testsize.go")
	if err != nil {
		t.Fatal(err)
	}
	project(t, "", "", map[string]string{
		"internal/testsupport/testsize/testsize.go": string(source),
		"nodes/nodes_test.go": "package nodes\nimport (\"testing\"; \"" + module + "internal/testsupport/testsize\")\n" +
			"func TestNodes(t *testing.T) {\n" + body + "\n}\n",
	})
}

func TestHeavyTestsRunInAccept(t *testing.T) {
	heavyProject(t, `testsize.Heavy(t); t.Error("no quorum")`)
	expect(t, "test", true, "Skipped: runs in make accept", "1 in nodes", "1 passed, 0 failed, 1 skipped")
	expect(t, "accept", false, "--- FAIL: nodes.TestNodes", "no quorum", "[1/2] FAIL")
	expect(t, "verdicts", false, "nodes.TestNodes failed")
}

func TestMisplacedHeavyMarkFailsInCI(t *testing.T) {
	heavyProject(t, `t.Parallel(); testsize.Heavy(t)`)
	expect(t, "test", true)
	expect(t, "accept", true)
	expect(t, "verdicts", false, "FAIL  nodes.TestNodes was skipped")
}

func TestOnlyChangedPackagesRunAgain(t *testing.T) {
	const other = "package other\nimport \"testing\"\nfunc TestOther(t *testing.T) { %s }\n"
	project(t, "", "", map[string]string{"other/other_test.go": fmt.Sprintf(other, "")})
	for range 2 {
		if out := expect(t, "test", true, "[2/2] ok"); strings.Contains(out, "unchanged") {
			t.Errorf("make test used a cached result:\n%s", out)
		}
	}
	if err := os.WriteFile("other/other_test.go", fmt.Appendf(nil, other, "t.Fail()"), 0o600); err != nil {
		t.Fatal(err)
	}
	expect(t, "test-changed", false, "unit  unchanged", "--- FAIL: other.TestOther")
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
	project(t, "", "", map[string]string{"unit/hidden_test.go": "//go:build never\n\npackage unit\nfunc TestHidden(t *testing.T) {}\n"})
	expect(t, "test", false, "unit.TestHidden did not run")
	expect(t, "accept", true)
	expect(t, "verdicts", false, "FAIL  unit.TestHidden did not run")
}

func TestFailuresArePrinted(t *testing.T) {
	project(t, `t.Error("wrong value")`, `go panic("crash"); select {}`, nil)
	expect(t, "test", false, "--- FAIL: unit.TestUnit", "wrong value", "0 passed, 1 failed")
	expect(t, "accept", false, "FAIL    a/both", "panic: crash")
	expect(t, "verdicts", false, "unit.TestUnit failed", "e2e/flow.TestFlow failed", "e2e/flow.TestLong did not run")
}

func TestNoFilterHidesAFailure(t *testing.T) {
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -skip=/bad -run=Other")
	project(t, `t.Run("bad", func(t *testing.T) { t.Fail() })`, "", map[string]string{
		"example/example_test.go": "package example\nfunc Example() {\n// Output: something\n}\n",
	})
	expect(t, "test", false, "--- FAIL: unit.TestUnit/bad", "--- FAIL: example.Example")
}

func TestBuildErrorsFail(t *testing.T) {
	project(t, "nothing()", "", nil)
	expect(t, "test", false, "undefined: nothing")
}

func TestWrongRowsAreNamed(t *testing.T) {
	const good = "a\tb\t-\tci\tText.\tunit.Test*\n"
	for row, want := range map[string]string{
		"a\tc\t-\tci\tText.\tunit.TestGone":     ":2: no test matches unit.TestGone",
		"a\tc\t-\tsometimes\tText.\tunit.Test*": "use ci, soak or bench",
		"a c - ci Text. unit.TestUnit":          "6 columns",
		good:                                    "a/b is listed twice",
	} {
		if _, err := parseTable(good+row, []test{{"unit", "TestUnit"}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", row, err, want)
		}
	}
}

func TestEveryGuaranteeIsCheckedInCI(t *testing.T) {
	root := filepath.Join("..", "..")
	all, _, err := findTests(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, tablePath))
	if err != nil {
		t.Fatal(err)
	}
	table, err := parseTable(string(text), all)
	if err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 10; i++ {
		if _, err := choose(table, fmt.Sprint("G", i), []schedule{inCI}); err != nil {
			t.Errorf("no row checks G%d on every commit", i)
		}
	}
	// make soak selects by the table, so a test that it lacks would never run at full size.
	listed := testsOf(table)
	for _, x := range all {
		if x.endToEnd() && !x.benchmark() && !slices.Contains(listed, x) {
			t.Errorf("%s is in no row of %s", x, tablePath)
		}
	}
}

func TestChosenTests(t *testing.T) {
	project(t, "t.Fail()", "", map[string]string{
		"bare/bare.go":       "package bare\n",
		"both/plain_test.go": "package both\nimport \"testing\"\nvar tagged bool\nfunc TestUntagged(t *testing.T) { if tagged { t.Fail() } }\n",
		"both/off_test.go":   "//go:build faults\n\npackage both\nimport \"testing\"\nfunc init() { tagged = true }\nfunc TestOff(t *testing.T) {}\n",
	})
	expect(t, "test-chosen Flow ./e2e/flow", true, "1 passed, 0 failed, 0 skipped")
	expect(t, "test-chosen Unit ./...", false, "--- FAIL: unit.TestUnit")
	expect(t, "test-chosen Untagged ./both", true, "1 passed")
	expect(t, "test-chosen Off ./both", true, "1 passed")
	expect(t, "test-chosen Typo ./both", false, `no test in ./both matches "Typo"`)
	expect(t, "test-chosen . ./bare", false, "./bare has no tests")
	expect(t, "test-chosen Unit", false, "RUN needs a package")
	if _, err := os.Stat(logFile("test")); err == nil {
		t.Error("a partial run wrote the log that make verdicts reads")
	}
}
