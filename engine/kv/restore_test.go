package kv

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

// The target of a rotated secret accepts only the newest value, so a restore must know of
// rotations.
func TestRestorerNoticesRotations(t *testing.T) {
	t.Parallel()
	m := enginetest.New(Engine())
	enginetest.Call[*conclavev1.PutResponse](t, m, engine.Write, "data/db", &conclavev1.PutRequest{Value: valueIn(false, []byte("one"))})
	saved := m.State.Records()["db"]
	enginetest.Call[*conclavev1.PutResponse](t, m, engine.Write, "data/db", &conclavev1.PutRequest{Value: valueIn(false, []byte("two"))})
	call := &engine.Call{Path: "db", Now: m.Now(), Tx: m.State.Begin()}
	want := func(when string, rotated bool, err error) {
		t.Helper()
		if d, failed := compareSaved(call, saved); err != nil || failed != nil || d.Rotated != rotated {
			t.Errorf("%s: %+v, %v, %v", when, d, err, failed)
		}
	}
	want("after a write", false, nil)
	want("during a rotation", true, propose(call, valueIn(false, []byte("three")), engine.Rotation{}))
	_, err := promote(call, 0, false)
	want("after a rotation", true, err)
}
