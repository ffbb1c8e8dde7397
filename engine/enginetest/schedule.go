package enginetest

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
)

// CheckSchedule verifies that a static role with a period of one hour keeps that period after the
// cluster's time is set back, also if the role is edited or deleted afterward. The role is written
// at path, and entry is its name in the inventory.
func CheckSchedule(t testing.TB, m *Mount, path, entry string, role, deletion proto.Message) {
	t.Helper()
	now := m.Now()
	m.Now = func() time.Time { return now }
	pass := func(d time.Duration) {
		now = now.Add(d)
		for range 5 { // a rotation can have several steps
			if _, err := m.Due(); err != nil {
				t.Fatal(err)
			}
		}
	}
	setBack := func() {
		const by = 30 * 24 * time.Hour
		m.State.SetBack(by)
		now = now.Add(-by)
	}
	generation := func() uint64 {
		e, err := m.Engine.Credentials.Get(&engine.Call{Path: entry, Now: now, Tx: m.State.Begin()})
		if e == nil || err != nil {
			t.Fatalf("the inventory lacks %s: %v", entry, err)
		}
		return e.Generation
	}
	Call[proto.Message](t, m, engine.Write, path, role)
	pass(0)
	for _, edited := range []bool{false, true} {
		before := generation()
		if setBack(); edited {
			Call[proto.Message](t, m, engine.Write, path, role)
		}
		if pass(59 * time.Minute); generation() != before {
			t.Errorf("edited %v: the role rotated early", edited)
		}
		if pass(time.Minute); generation() != before+1 {
			t.Errorf("edited %v: the role rotated %d times in its period, want 1", edited, generation()-before)
		}
	}
	setBack()
	Call[proto.Message](t, m, engine.Delete, path, deletion)
	pass(time.Hour)
}
