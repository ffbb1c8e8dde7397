package rollout

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// fleet is an app's programs and its rollout, as one state has them.
type fleet struct {
	*Store
	tx    *state.Tx
	now   time.Time
	app   string
	turns bool
	// since is when this node began to hear from programs. Their silence before it means nothing.
	// Only the job sets it.
	since time.Time

	programs       []readers.Program
	record, stored *peerv1.RolloutRecord
	// edited has the indexes of the programs to save.
	edited map[int]bool
	// begun are the stops to announce.
	begun []*peerv1.RolloutRecord_Stop

	versions  map[string]uint32
	items     map[string]*inventory.Item
	histories map[string][]*conclavev1.Version
	dead      map[versionOf]bool
	// err is the first failure to read a secret. It prevents save.
	err error
}

type versionOf struct {
	secret  string
	version uint32
}

// changes are the new versions of one attempt, sorted by path.
type changes = []*conclavev1.ProgramChange

func (s *Store) load(tx *state.Tx, now time.Time, app string) (*fleet, error) {
	programs, err := s.Readers.Programs(tx.View, func(id string) bool { return id == app })
	if err != nil {
		return nil, err
	}
	return s.fleetOf(tx, now, app, programs[app])
}

func (s *Store) fleetOf(tx *state.Tx, now time.Time, app string, programs []readers.Program) (*fleet, error) {
	stored, err := state.Read(tx, readers.RolloutsPrefix+app, new(peerv1.RolloutRecord))
	if err != nil {
		return nil, err
	}
	f := &fleet{
		Store: s, tx: tx, now: now, app: app, turns: readers.HasTurns(tx.View, app), programs: programs, stored: stored, record: proto.CloneOf(stored),
		edited: map[int]bool{}, versions: map[string]uint32{}, items: map[string]*inventory.Item{}, dead: map[versionOf]bool{},
		histories: map[string][]*conclavev1.Version{},
	}
	if f.record.Secrets == nil {
		f.record.Secrets = map[string]*peerv1.RolloutRecord_Secret{}
	}
	return f, nil
}

// edit returns a program that will be saved.
func (f *fleet) edit(i int) readers.Program {
	if !f.edited[i] {
		f.programs[i], f.edited[i] = f.programs[i].Edit(), true
	}
	return f.programs[i]
}

// hasRoom reports whether the transaction can take another program. The job does the rest next.
func (f *fleet) hasRoom() bool { return len(f.edited) < state.Piece/2 }

func (f *fleet) hasChanged() bool { return len(f.edited) > 0 || !proto.Equal(f.record, f.stored) }

// guardedMark is the Description in the index of a record with a guarded secret. The Version there
// is the number of stops.
const guardedMark = "guarded"

func (f *fleet) save() error {
	if f.err != nil {
		return f.err
	}
	for i := range f.edited {
		if err := f.programs[i].Save(f.tx); err != nil {
			return err
		}
	}
	for _, stop := range f.begun {
		if err := f.announce(stop); err != nil {
			return err
		}
	}
	// Adopted servers get their turns in concurrent requests, which must conflict with each other
	// and with the job. Otherwise the record is left alone, because each write wakes all streams.
	isContended := len(f.edited) > 0 && slices.ContainsFunc(f.programs, func(p readers.Program) bool { return p.Adopted })
	if !isContended && proto.Equal(f.record, f.stored) {
		return nil
	}
	index := engine.Index{Version: uint32(len(f.record.Stops))}
	for _, x := range f.record.Secrets {
		if x.Guarded {
			index.Description = guardedMark
		}
	}
	return state.WriteIndexed(f.tx, readers.RolloutsPrefix+f.app, f.record, index)
}

// newest returns 0 for a secret that is gone or has no versions.
func (f *fleet) newest(secret string) uint32 {
	version, known := f.versions[secret]
	if !known {
		if x := f.tx.View.Index(secret); x != nil {
			version = x.Version
		}
		f.versions[secret] = version
	}
	return version
}

// item returns nil for a secret that is gone.
func (f *fleet) item(secret string) *inventory.Item {
	item, known := f.items[secret]
	if !known {
		var err error
		item, err = f.Inventory.FindKey(f.tx.View.Begin(false), f.now, secret)
		f.items[secret], f.err = item, cmp.Or(f.err, err)
	}
	return item
}

// writtenAfter returns when the oldest retained successor of a version was written, in Unix
// seconds, or 0. The age of a secret's credentials, which the inventory has, can be much greater.
func (f *fleet) writtenAfter(secret string, version uint32) int64 {
	history, known := f.histories[secret]
	if item := f.item(secret); !known && item != nil {
		var err error
		history, err = f.Variables.Exempt(f.tx.View.Begin(false), f.now, guard.Bookkeeping).Versions(variables.PlaceOf(item))
		f.histories[secret], f.err = history, cmp.Or(f.err, err)
	}
	for _, v := range history {
		if v.Version > version {
			return v.Created.GetSeconds()
		}
	}
	return 0
}

// areNewest reports whether no later version has replaced one of the changes.
func (f *fleet) areNewest(all changes) bool {
	return !slices.ContainsFunc(all, func(c *conclavev1.ProgramChange) bool { return c.Version != 0 && c.Version != f.newest(c.Path) })
}

// lacks yields the secrets whose newest version a program has not confirmed.
func (f *fleet) lacks(p readers.Program) iter.Seq[string] {
	return func(yield func(string) bool) {
		for secret, u := range p.Uses {
			if f.isOutdated(secret, u) && !yield(secret) {
				return
			}
		}
	}
}

func (f *fleet) isOutdated(secret string, u *peerv1.InstanceRecord_Use) bool {
	// A secret that was only read can be the target of a version that the program does not have.
	return u.Stopped == 0 && u.Confirmed && u.Version != 0 && u.Version < f.newest(secret)
}

// hasAll reports whether a program has confirmed the versions of some changes.
func hasAll(p readers.Program, all changes) bool {
	return !slices.ContainsFunc(all, func(c *conclavev1.ProgramChange) bool { return p.Uses[c.Path].GetVersion() < c.Version })
}

// outcomeOf returns the result of a program's last change, or nil if a newer version or a retry has
// replaced that change.
func (f *fleet) outcomeOf(p readers.Program) *conclavev1.ProgramOutcome {
	o := p.Program.GetOutcome()
	if o == nil || !f.areNewest(o.Changes) {
		return nil
	}
	canTryAgain := p.HasStopped() || !hasAll(p, o.Changes)
	if o.Result == turn.Failed && p.Finished < f.record.Retry && canTryAgain {
		return nil
	}
	return o
}

func takesTurns(p readers.Program) bool {
	return p.Program.GetTakes() == turn.Restart || p.Program.GetTakes() == turn.Reload
}

// hasPassed reports whether a period has passed since a time in Unix seconds, which is rounded
// down, while this node was listening.
func (f *fleet) hasPassed(period time.Duration, at int64) bool {
	return f.now.Sub(time.Unix(at+1, 0)) >= period && f.now.Sub(f.since) >= period
}

// hasLostTurn reports whether a program has signed off or fallen silent during its turn. A platform
// replaces a workload, however long that takes.
func (f *fleet) hasLostTurn(p readers.Program) bool {
	if !takesTurns(p) || !turn.IsDisturbed(p.Program.State) {
		return false
	}
	// Only the job knows whether the silence was an outage of the cluster.
	canTell := !f.turns || !f.since.IsZero()
	return p.HasStopped() || canTell && f.hasPassed(turn.LossTime(), p.Reported)
}

// hasOpenGrant reports whether a waiting program can still accept a turn. The margin covers an
// acceptance that is not committed yet.
func (f *fleet) hasOpenGrant(p readers.Program) bool {
	return p.Grant != nil && f.now.Sub(time.Unix(p.Grant.Time, 0)) < turn.AcceptTime()*4/3
}

// isSilent reports whether a program has not reacted to a change, and so has probably been killed.
func (f *fleet) isSilent(p readers.Program) bool {
	switch step := p.Program.GetState(); {
	case turn.IsDisturbed(step):
		return f.hasLostTurn(p)
	case step == turn.Waiting && p.Adopted: // it repeats its request while it waits
		return f.hasPassed(turn.LossTime(), p.Reported)
	case step == turn.Waiting:
		return p.Grant != nil && f.hasPassed(turn.ResponseTime(), p.Grant.Time)
	case !f.hasPassed(turn.ResponseTime(), max(p.Reported, f.record.Resumed)):
		return false
	}
	for secret := range f.lacks(p) {
		if f.isStopped(secret) || hasVersion(f.outcomeOf(p).GetChanges(), secret) {
			continue
		}
		if f.hasPassed(turn.ResponseTime(), f.writtenAfter(secret, lastTried(p, secret))) {
			return true
		}
	}
	return false
}

// lastTried returns the newest version of a secret that a program has reacted to.
func lastTried(p readers.Program, secret string) uint32 {
	version := p.Uses[secret].GetVersion()
	for _, c := range p.Program.GetOutcome().GetChanges() {
		if c.Path == secret {
			version = max(version, c.Version)
		}
	}
	return version
}

func hasVersion(all changes, secret string) bool {
	return slices.ContainsFunc(all, func(c *conclavev1.ProgramChange) bool { return c.Path == secret && c.Version != 0 })
}
