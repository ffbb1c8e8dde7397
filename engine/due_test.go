package engine_test

import (
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

func TestPlanned(t *testing.T) {
	t.Parallel()
	tx, now := new(enginetest.State).Begin(), time.Unix(1<<34, 0)
	for _, what := range []struct {
		in   time.Duration
		name string
	}{{time.Hour, "later"}, {0, "now/a"}, {-time.Hour, "late"}, {time.Second, "next"}} {
		engine.Plan(tx, now.Add(what.in), what.name)
	}
	engine.Plan(tx, now, "not any more")
	engine.Unplan(tx, now, "not any more")
	var got []string
	for at, what := range engine.Planned(tx, now) {
		got = append(got, what+" "+now.Sub(at).String())
	}
	if !slices.Equal(got, []string{"late 1h0m0s", "now/a 0s"}) {
		t.Errorf("due is %q", got)
	}
}
