package cluster

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Divergence is the fact that members have continued the same log with different entries. Either
// side can be the one that was restored from old disks. A node that knows of a divergence serves
// nothing until its own state has recorded it.
type Divergence struct {
	// Base is the index of the last milestone that both sides have. Unlike Fork, it is the same for
	// every pair of nodes that compares the two histories.
	Base uint64
	// Both sides have the entries up to Fork. ForkTime is never later than that entry, and is zero
	// if it is unknown.
	Fork     uint64
	ForkTime time.Time
	Sides    [2]Side
	// Oriented is set if the first side is known to be the history of this node.
	Oriented bool `json:"-"`
}

// Side is one history of a divergence, as one member has it.
type Side struct {
	Member string
	// Began is the time of the election with which the side left the shared entries. It is zero if
	// the side continued with the same leader.
	Began time.Time
	End   EntryID
	Epoch uint64
}

// Holder connects divergences to the hold, in which a cluster serves only operators.
type Holder interface {
	// Noticed is called when this node learns of a divergence that its state has not recorded.
	Noticed(d Divergence)
	// Hold returns the transaction that puts the cluster on hold. It must not need the keys.
	Hold(s *fsm.State, d Divergence) (fsm.Txn, error)
	// IsHeld reports whether a state is on hold, and no operator has confirmed it.
	IsHeld(s *fsm.State) bool
}

// divergenceRecord has Divergence.Base of the latest divergence, as 8 bytes.
var divergenceRecord = fsm.Open("divergence")

// DivergenceRevision returns the index at which a state last recorded a divergence, or 0.
func DivergenceRevision(s *fsm.State) uint64 {
	r, _ := s.Get(divergenceRecord)
	return r.Revision
}

// isRecordedIn relies on the milestone that each record comes with: a record that both sides share
// is never after Base.
func (d *Divergence) isRecordedIn(s *fsm.State) bool {
	r, found := s.Get(divergenceRecord)
	return found && (r.Revision > d.Base || slices.Equal(r.Value, d.record().Value))
}

func (d *Divergence) record() fsm.Change {
	return fsm.Change{Name: divergenceRecord, Value: binary.BigEndian.AppendUint64(nil, d.Base)}
}

// String names both histories.
func (d Divergence) String() string {
	a, b := d.Sides[0], d.Sides[1]
	text := fmt.Sprintf("%s and %s have different histories after entry %d, because nodes were restored from old disks: "+
		"%[1]s has entries up to %[4]d%[5]s, and %[2]s up to %[6]d%[7]s",
		nameOf(a.Member), nameOf(b.Member), d.Fork, a.End.Index, inParentheses(a.End.Time()), b.End.Index, inParentheses(b.End.Time()))
	for _, pair := range [][2]Side{{a, b}, {b, a}} {
		if later, earlier := pair[0], pair[1]; later.BeganAfter(earlier) {
			text += fmt.Sprintf(". The history of %s began after that of %s had ended, so %[2]s has the writes from before the restore",
				nameOf(later.Member), nameOf(earlier.Member))
		}
	}
	return text
}

// BeganAfter reports whether the side's first entry is later than the last entry of the other.
func (s Side) BeganAfter(other Side) bool {
	ended := other.lastWrite()
	return !ended.IsZero() && s.Began.After(ended)
}

// lastWrite returns when the side's log last grew, as far as that is known.
func (s Side) lastWrite() time.Time {
	if s.End.Appended == 0 {
		return s.Began
	}
	return s.End.Time()
}

func inParentheses(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return " (" + span.Date(t) + ")"
}

// unrecordedDivergence returns the divergence that keeps this node from serving, or nil.
func (n *Node) unrecordedDivergence() *Divergence {
	d := n.divergence.Load()
	if d == nil || d.isRecordedIn(n.cfg.FSM.State()) {
		return nil
	}
	return d
}

// Divergence returns a divergence that this node knows of and its state has not recorded.
func (n *Node) Divergence() (Divergence, bool) {
	unrecorded := n.unrecordedDivergence()
	if unrecorded == nil {
		return Divergence{}, false
	}
	d := *unrecorded
	hasFirst, hasSecond := n.contains(d.Sides[0].End), n.contains(d.Sides[1].End)
	if hasSecond && !hasFirst {
		d.Sides[0], d.Sides[1] = d.Sides[1], d.Sides[0]
	}
	d.Oriented = hasFirst != hasSecond
	return d, true
}

// observe takes the result of this node's own comparison. The caller holds examining.
func (n *Node) observe(d *Divergence) {
	known := n.unrecordedDivergence()
	if known == nil {
		n.learnOf(d)
		return
	}
	sameMembers := known.Sides[0].Member == d.Sides[0].Member && known.Sides[1].Member == d.Sides[1].Member
	if known.Base == d.Base && (sameMembers || d.Fork > known.Fork) {
		n.divergence.Store(d)
	}
}

// learnOf takes a divergence, which can be nil, unless the node is waiting for another to be
// recorded. The caller holds examining.
func (n *Node) learnOf(d *Divergence) {
	if d == nil || d.isRecordedIn(n.cfg.FSM.State()) || n.unrecordedDivergence() != nil {
		return
	}
	n.divergence.Store(d)
	n.comparisons.wakeUp()
	n.notices.Go(func() { n.cfg.Holder.Noticed(*d) }) // it may wait for a disk
}

// errDiverged is why a node with an unrecorded divergence does not serve.
var errDiverged = fault.New(fault.Unavailable, "the nodes have different histories, because some were restored from old disks; "+
	"this node serves no requests until an operator chooses one: run 'conclave operator status' with CONCLAVE_ADDR set to this node")

// recordDivergence puts the cluster on hold if this leader knows of an unrecorded divergence. It
// bypasses Propose, because the node does not serve. After a failure, the next heartbeat repeats
// it.
func (t *leadership) recordDivergence() {
	n := t.node
	if n.unrecordedDivergence() == nil || inject.Off("divergence-hold") {
		return
	}
	n.describeAgain()
	d, found := n.Divergence()
	if !found {
		return
	}
	s := n.cfg.FSM.State()
	txn, err := n.cfg.Holder.Hold(s, d)
	if err != nil {
		n.log.Error("cannot put the cluster on hold", "error", fault.Detail(err))
		return
	}
	txn.Guards = append(txn.Guards, s.SameTerm())
	txn.Changes = slices.Concat(txn.Changes, addMilestone(s, t.term, s.Index()), []fsm.Change{d.record(), s.EndComputed()})
	entry, err := fsm.Encode([]fsm.Txn{txn})
	if err == nil && t.stands() {
		err = t.instance.Apply(entry, 0).Error()
	}
	if err != nil {
		n.log.Warn("cannot put the cluster on hold yet", "error", fault.Detail(err))
	}
}

// confirmedAt returns summary.Confirmed.
func (n *Node) confirmedAt(s *fsm.State) uint64 {
	if n.cfg.Holder.IsHeld(s) {
		return 0
	}
	return DivergenceRevision(s)
}

// divergenceFile has the unrecorded divergence as JSON, so that a recovery after a restart still
// reports the writes that it discards.
const divergenceFile = "divergence.json"

func (n *Node) loadDivergence() error {
	path := filepath.Join(n.cfg.Dir, divergenceFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	d := new(Divergence)
	if err == nil {
		err = json.Unmarshal(content, d)
	}
	if err != nil {
		return fault.Wrap(err, fault.Internal, "cannot read %s, which says that the nodes have different histories; if the file is damaged, delete it", path)
	}
	n.divergence.Store(d)
	n.savedDivergence = d
	return nil
}

// saveDivergence writes or deletes the file. The ends of the logs move all the time, and are not
// worth a write.
func (n *Node) saveDivergence(d *Divergence) (err error) {
	saved, path := n.savedDivergence, filepath.Join(n.cfg.Dir, divergenceFile)
	switch {
	case d == nil && saved == nil:
		return nil
	case d == nil:
		err = os.Remove(path)
	case saved != nil && saved.lasting() == d.lasting():
		return nil
	default:
		var content []byte
		if content, err = json.Marshal(d); err == nil {
			err = private.Replace(path, content)
		}
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		n.savedDivergence = d
		return nil
	}
	return err
}

// lasting returns the facts that a recovery needs.
func (d *Divergence) lasting() [4]uint64 {
	return [4]uint64{d.Base, d.Fork, d.Sides[0].Epoch, d.Sides[1].Epoch}
}

// noHolder only records divergences.
type noHolder struct{}

func (noHolder) Noticed(Divergence)                           {}
func (noHolder) Hold(*fsm.State, Divergence) (fsm.Txn, error) { return fsm.Txn{}, nil }
func (noHolder) IsHeld(*fsm.State) bool                       { return false }
