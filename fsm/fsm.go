// Package fsm is the replicated state: sealed records under sealed names, changed by guarded
// transactions alone.
//
// The log has one kind of entry, a list of transactions, and each is judged against the records as
// the one before has left them. Records live in an ordered copy-on-write tree. A node applies a
// batch of entries to its own draft of the tree and then publishes the result with one pointer, so
// readers take no lock, see whole batches only, and keep what they see. All that Apply does follows
// from the log and nothing else; a test in this folder reads the source and holds it to that.
package fsm

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Signer signs snapshots with the key of this node and verifies those of any member. Its signatures
// carry all that Verify needs to tell whose they are, in at most 16 KiB.
type Signer interface {
	Sign(digest []byte) ([]byte, error)
	Verify(digest, signature []byte) error
}

// Options of a new FSM.
type Options struct {
	// Signer may be nil in tests: snapshots are then neither signed nor verified.
	Signer Signer
	Logger *slog.Logger
	// Admit, if set, sees each state before it is published, one at a time. An error is fatal.
	Admit func(*State) error
	// Fatal is called once, when the state can no longer follow the log. The node must stop then;
	// the FSM itself applies nothing more and makes no snapshot. Without Fatal it panics.
	Fatal func(error)
}

// FSM applies the log of a Raft node.
type FSM struct {
	options  Options
	state    atomic.Pointer[State]
	waiting  waiting
	prepared atomic.Pointer[prepared]
	// preparing lets one snapshot at a time be prepared: each may need as much memory as the
	// current state.
	preparing sync.Mutex

	// mu is held by whoever changes what follows, or publishes a state. See lock.
	mu      sync.Mutex
	draft   *draft
	entry   decoded
	changes []Applied
	ahead   ahead
	views   views
	// restored is a state from a snapshot that still lacks its views.
	restored *State
	failed   error
	told     bool
}

var (
	_ raft.BatchingFSM        = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// New returns an FSM with an empty state.
func New(o Options) *FSM {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) { panic(fault.Detail(err)) }
	}
	if o.Admit == nil {
		o.Admit = admitAll
	}
	f := &FSM{options: o, draft: newDraft()}
	f.state.Store(f.draft.freeze())
	return f
}

func admitAll(*State) error { return nil }

// State returns the newest state.
func (f *FSM) State() *State { return f.state.Load() }

// Fork returns an FSM that starts from the newest state, without views, and shares no later change
// with this one. A failure of the fork stops nothing: ApplyBatch returns it.
func (f *FSM) Fork() *FSM {
	f.lock()
	defer f.unlock()
	d := *f.draft
	d.records, d.hasher = d.records.Copy(), newHasher()
	fork := &FSM{options: Options{Logger: f.options.Logger, Admit: admitAll, Fatal: func(error) {}}, draft: &d, failed: f.failed}
	fork.state.Store(d.freeze())
	return fork
}

// lock takes mu, and first completes a restore, since nothing can follow from a state without its
// views.
func (f *FSM) lock() {
	f.mu.Lock()
	f.completeRestore()
}

// unlock gives mu back and, the first time that something has failed, stops the node.
func (f *FSM) unlock() {
	stop := f.failed != nil && !f.told
	f.told = f.told || stop
	err := f.failed
	f.mu.Unlock()
	if stop {
		f.options.Fatal(err)
	}
}
