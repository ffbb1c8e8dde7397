package guard

import (
	"cmp"
	"iter"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Features get stored values only through this file; tools/lint checks that.

// Value returns the current value of a KV secret, unless an order denies it to the caller or it
// requires approval.
func (g *Guard) Value(tx *state.Tx, now time.Time, caller *access.Caller, m *mount.Mount, name string) (*conclavev1.Value, error) {
	if err := g.CheckRead(cutoff.Call{View: tx.View, Now: now, Caller: caller, Subjects: Reading(tx.View, m, name)}); err != nil {
		return nil, err
	}
	c, call := m.Engine.Credentials, m.Call(tx, now)
	if call.Path = name; c.Values != nil {
		return c.Values.OpenValue(call, 0)
	}
	held, err := c.OpenStored(call)
	if len(held) == 0 || held[0].PublicKey != nil { // the key of a CA is only for comparisons
		return nil, cmp.Or(err, error(engine.ErrNoSecret))
	}
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: held[0].Data}}, nil
}

// Readers are the Open functions of engine.Credentials and engine.Values. Each may be nil.
type Readers struct {
	Held          func(*engine.Call) ([]engine.Held, error)
	Fields        func(*engine.Call) ([]engine.Field, error)
	FieldsAt      func(call *engine.Call, version uint32) ([]engine.Field, error)
	Versions      func(*engine.Call) iter.Seq2[[]engine.Field, error]
	Skim          func(call *engine.Call, earlier bool, test func(text []byte) bool) (engine.Skim, error)
	Value, Hidden func(call *engine.Call, version uint32) (*conclavev1.Value, error)
	Pending       func(*engine.Call) (*conclavev1.Value, error)
}

// Readers returns the functions that open an engine's values without a decision.
func (*Exemption) Readers(c *engine.Credentials) Readers {
	r := Readers{Held: c.OpenStored, Fields: c.OpenFields, FieldsAt: c.OpenFieldsAt, Versions: c.OpenVersions, Skim: c.OpenSkim}
	if v := c.Values; v != nil {
		r.Value, r.Hidden, r.Pending = v.OpenValue, v.OpenHidden, v.OpenPending
	}
	return r
}
