package testsize

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"
)

func TestLevelsRunTheirOwnTests(t *testing.T) {
	declarations := []struct {
		name    string
		declare func(testing.TB)
	}{{"heavy", Heavy}, {"full", func(t testing.TB) { FullOnly(t, "it is long") }}, {"bench", Bench}, {"stress", Stress}}
	for level, want := range map[Level]string{
		LevelUnit: "", LevelCI: "heavy", LevelSoak: "heavy full", LevelBench: "heavy full bench", LevelStress: "heavy full stress",
	} {
		t.Setenv(Variable, string(level))
		var ran []string
		for _, d := range declarations {
			r := &recorder{TB: t}
			if d.declare(r); !r.skipped {
				ran = append(ran, d.name)
			}
		}
		if got := strings.Join(ran, " "); got != want {
			t.Errorf("level %s runs %q, want %q", level, got, want)
		}
	}
}

func TestNamingATestRaisesOnlyTheDefaultLevel(t *testing.T) {
	pattern := flag.Lookup("test.run").Value
	defer func(before string) { _ = pattern.Set(before) }(pattern.String())
	for _, tt := range []struct {
		variable, run string
		want          Level
	}{{"", "", LevelUnit}, {"", "TestName", LevelCI}, {"unit", "TestName", LevelUnit}} {
		t.Setenv(Variable, tt.variable)
		if err := pattern.Set(tt.run); err != nil || current() != tt.want {
			t.Errorf("%+v: the level is %s: %v", tt, current(), err)
		}
	}
}

func TestDeadlineRejectsATestThatIsNotAlone(t *testing.T) {
	for _, level := range []Level{LevelCI, LevelSoak} {
		t.Setenv(Variable, string(level))
		r := &recorder{TB: t}
		if Deadline(r, time.Second); !r.failed {
			t.Errorf("level %s accepts a deadline without Alone", level)
		}
	}
}

func TestDeadlineIsExactAtFullSize(t *testing.T) {
	t.Setenv(Variable, string(LevelSoak))
	t.Setenv(AloneVariable, "")
	Alone(t) // t.Parallel would panic after t.Setenv
	if os.Getenv(AloneVariable) == "" {
		t.Error("the nodes of this test would extend their objectives")
	}
	if got := Deadline(t, time.Second); got != time.Second {
		t.Errorf("a bound of 1s became %v", got)
	}
}

// recorder notes a skip or a failure without passing it on.
type recorder struct {
	testing.TB
	skipped, failed bool
}

func (r *recorder) Attr(string, string)   {}
func (r *recorder) Skipf(string, ...any)  { r.skipped = true }
func (r *recorder) Errorf(string, ...any) { r.failed = true }
