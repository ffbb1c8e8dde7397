package enginetest

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// LoseWrites begins a new engine.Call.Timeline, as a restore does. No call may be in progress.
func (m *Mount) LoseWrites() { m.Options.Restored++ }

// Trace is Call, and also returns the warnings and audit facts.
func (m *Mount) Trace(verb engine.Verb, path string, input proto.Message) (*Trace, error) {
	return m.call(verb, path, input)
}

// Hook runs a hook of the engine for a path, and commits its changes.
func (m *Mount) Hook(path string, hook func(*engine.Call) error) error {
	route := &engine.Route{Handle: func(_ context.Context, call *engine.Call, _ proto.Message) (proto.Message, error) {
		return nil, hook(call)
	}}
	for answers := new(engine.Answers); ; {
		if r := m.run(route, path, nil, answers, m.seeds.Add(1)); r.Err != nil || m.State.Commit(r.Tx) {
			return r.Err
		}
	}
}

// BackUp tells the engine that a backup holds all of its records.
func (m *Mount) BackUp() error {
	for what := range engine.Awaiting(m.State.Begin()) {
		err := m.Hook(what, func(call *engine.Call) error {
			call.Tx.Delete(engine.AwaitPrefix + what)
			return m.Engine.BackedUp(call)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// unsigned is the engine.Attester of a mount without a cluster.
func unsigned(_ engine.Tx, _ time.Time, key *conclavev1.DestroyedKey, _ time.Time) (*conclavev1.DestructionReceipt, error) {
	statement, err := proto.Marshal(&conclavev1.DestructionReceipt_Statement{Key: key})
	return &conclavev1.DestructionReceipt{Statement: statement}, err
}

// meter has the uses that Engine.Used has not seen.
type meter struct {
	mu   sync.Mutex
	uses []engine.Use
}

func (m *meter) add(uses []engine.Use, caller string, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, u := range uses {
		u.Caller, u.CallerID, u.Last = caller, caller, now
		m.uses = append(m.uses, u)
	}
}

type mountMeter Mount

func (m *mountMeter) Unreported(subject string, version uint32) (n uint64) {
	m.meter.mu.Lock()
	defer m.meter.mu.Unlock()
	for _, u := range m.meter.uses {
		if u.Subject == subject && u.Version == version {
			n += u.Count
		}
	}
	return n
}

func (m *mountMeter) Report(context.Context) error {
	m.meter.mu.Lock()
	uses := m.meter.uses
	m.meter.uses = nil
	m.meter.mu.Unlock()
	for i := range uses {
		if err := (*Mount)(m).Hook("", func(call *engine.Call) error { return m.Engine.Used(call, uses[i:i+1]) }); err != nil {
			return err
		}
	}
	return nil
}

func (m *mountMeter) ReportAll(ctx context.Context) []string {
	if m.Report(ctx) != nil {
		return []string{"n1"}
	}
	return nil
}
