package fsm

import "github.com/conclave-secrets/conclave/internal/fault"

// Applied is a change that took effect. A nil value means that the record was deleted.
type Applied struct {
	Name     Name
	Value    []byte
	Revision uint64
	// Resealed is as in Change.
	Resealed bool
}

// Deriver makes of the records what only an unsealed node can know: indexes in the order of the
// true names, what expires when. The result of each step is published together with its state, as
// State.Derived.
//
// A Deriver is called by one goroutine at a time, and each Update continues what the call before
// has returned, so it may keep notes of its own. It must not call the FSM.
type Deriver interface {
	// Derive starts from nothing: at first, and whenever a snapshot has replaced the records.
	Derive(s *State) (any, error)
	// Begin starts early on the next changes of a batch, none of which is in the open area. Update
	// always follows with the whole batch, and reports any error.
	Begin(changes []Applied)
	// Update returns what the changes that lead to s, in their order, make of derived. It must not
	// alter derived, which readers still use, nor the changes. An error stops the node. It may put
	// off a part of the work for later calls: Continue makes some that have no changes.
	Update(derived any, s *State, changes []Applied) (any, error)
	// Compact returns the equal of derived in newly allocated memory; see FSM.Compact.
	Compact(derived any) any
}

// views is what an FSM derives, guarded by its mu.
type views struct {
	deriver Deriver
	build   *build
}

// build is a deriver that is still catching up.
type build struct {
	deriver Deriver
	derived any
	missed  []step
}

type step struct {
	state   *State
	changes []Applied
	// anew says that the state does not follow from the one before.
	anew bool
}

func (v *views) wanted() bool { return v.deriver != nil || v.build != nil }

// follow completes the state that comes after last.
func (v *views) follow(last, next *State, changes []Applied) (err error) {
	next.derived = last.derived
	if v.deriver != nil && len(changes) > 0 {
		if next.derived, err = v.deriver.Update(last.derived, next, changes); err != nil {
			return fault.Wrap(err, fault.Internal, "the views cannot follow the log at entry %d", next.index)
		}
	}
	if v.build != nil && len(changes) > 0 {
		v.build.missed = append(v.build.missed, step{state: next, changes: changes})
	}
	return nil
}

// Continue lets the deriver do some of the work that it has put off, between two entries of the
// log.
func (f *FSM) Continue() {
	f.lock()
	defer f.unlock()
	if f.failed != nil || f.views.deriver == nil {
		return
	}
	s := *f.State()
	derived, err := f.views.deriver.Update(s.derived, &s, nil)
	if err != nil {
		f.failed = fault.Wrap(err, fault.Internal, "the views cannot be completed at entry %d", s.index)
		return
	}
	s.derived = derived
	f.state.Store(&s)
}

// Compact moves the nodes of the trees close together in memory. Each write copies a few nodes, so
// after a load the surviving ones are scattered over pages that are otherwise empty. Go cannot
// release such pages. Applying waits meanwhile.
func (f *FSM) Compact() {
	f.lock()
	defer f.unlock()
	if f.failed != nil {
		return
	}
	f.draft.records.Reallocate()
	s := f.draft.freeze()
	if s.derived = f.State().derived; f.views.deriver != nil {
		s.derived = f.views.deriver.Compact(s.derived)
	}
	f.state.Store(s)
}

func (b *build) follow(steps []step) (err error) {
	for _, s := range steps {
		if s.anew {
			b.derived, err = b.deriver.Derive(s.state)
		} else {
			b.derived, err = b.deriver.Update(b.derived, s.state, s.changes)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fewSteps may be left when a new deriver takes its place: Apply waits for them, since a busy log
// might otherwise stay ahead of it for ever.
const fewSteps = 8

// SetDeriver derives from the current state while applying goes on, and keeps the result up to date
// from the moment it returns. Until then an earlier deriver does so. Nil, for a node that is being
// sealed, ends all deriving and forgets its results; a SetDeriver under way then fails.
func (f *FSM) SetDeriver(d Deriver) error {
	if d == nil {
		f.forget()
		return nil
	}
	b := f.startBuild(d)
	steps := f.missedBy(b)
	for len(steps) > fewSteps || len(steps) > 0 && steps[0].anew {
		if err := b.follow(steps); err != nil {
			return f.finish(b, nil, err)
		}
		steps = f.missedBy(b)
	}
	return f.finish(b, steps, nil)
}

func (f *FSM) forget() {
	f.mu.Lock()
	defer f.unlock()
	f.install(nil, nil)
	f.completeRestore() // which has nothing to derive any more
}

func (f *FSM) startBuild(d Deriver) *build {
	f.lock()
	defer f.unlock()
	f.views.build = &build{deriver: d, missed: []step{{state: f.State(), anew: true}}}
	return f.views.build
}

func (f *FSM) missedBy(b *build) []step {
	f.mu.Lock()
	defer f.mu.Unlock()
	missed := b.missed
	b.missed = nil
	return missed
}

// finish ends a build: with its last steps, or with the error that it met.
func (f *FSM) finish(b *build, steps []step, err error) error {
	f.lock()
	defer f.unlock()
	if f.views.build != b {
		return fault.New(fault.Unavailable, "the node was sealed or unsealed again before it finished loading its records; unseal it again")
	}
	if err == nil {
		err = b.follow(append(steps, b.missed...))
	}
	if err != nil {
		f.views.build = nil
		return err
	}
	f.install(b.deriver, b.derived)
	return nil
}

// install publishes the current state once more, with what a new deriver has made of it.
func (f *FSM) install(d Deriver, derived any) {
	f.views = views{deriver: d}
	s := *f.State()
	s.derived = derived
	f.state.Store(&s)
}
