package cluster

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// proposers is how many entries are under way between near members. Transactions that come
	// meanwhile share the next one.
	proposers = 2
	// perTrip is how many more begin within a round trip to distant members.
	perTrip  = 8
	maxUnder = proposers + perTrip
	// Followers answer no heartbeat while they write an entry, so entries stay short.
	maxBytes = 1 << 20
	maxTxns  = 1024
)

// proposal is a transaction on its way into the log.
type proposal struct {
	txn     fsm.Txn
	done    chan struct{}
	verdict fsm.Verdict
	err     error
}

// queue holds the transactions that wait for the next entry.
type queue struct {
	mu      sync.Mutex
	open    bool
	waiting []*proposal
	wake    chan struct{} // proposers: something waits
	distant chan struct{} // 1: something waits, and entries take long
	under   chan struct{} // maxUnder: one for each entry under way
}

func newQueue() queue {
	return queue{wake: make(chan struct{}, proposers), distant: make(chan struct{}, 1), under: make(chan struct{}, maxUnder)}
}

// hold lets the entries under way end and no other begin until release is called. After the
// deadline it lets them be.
func (q *queue) hold(within time.Duration) (release func()) {
	held, late := 0, time.After(within)
	for ; held < maxUnder; held++ {
		select {
		case q.under <- struct{}{}:
			continue
		case <-late:
		}
		break
	}
	return func() {
		for range held {
			<-q.under
		}
	}
}

func (q *queue) setOpen(open bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open = open
}

func (q *queue) put(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.open {
		return false
	}
	q.waiting = append(q.waiting, p)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return true
}

// withdraw takes a proposal back if it still waits.
func (q *queue) withdraw(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, w := range q.waiting {
		if w == p {
			q.waiting = append(q.waiting[:i], q.waiting[i+1:]...)
			return true
		}
	}
	return false
}

// take returns what fits into one entry.
func (q *queue) take() []*proposal {
	runtime.Gosched() // let in who is about to propose
	q.mu.Lock()
	defer q.mu.Unlock()
	size, count := 0, 0
	for _, p := range q.waiting {
		if size += p.txn.Size(); count > 0 && (size > maxBytes || count == maxTxns) {
			break
		}
		count++
	}
	batch := q.waiting[:count:count]
	if q.waiting = q.waiting[count:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	return batch
}

// Propose commits a transaction, or tells which of its guards failed. On a node that does not lead
// it fails with no effect. An error of kind Unknown means that the transaction may or may not
// commit; see Undecided.
func (n *Node) Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	if err := txn.Check(); err != nil {
		return fsm.Verdict{}, err
	}
	if err := n.Serving(); err != nil {
		return fsm.Verdict{}, err
	}
	if !n.IsLeader() {
		return fsm.Verdict{}, n.notLeading()
	}
	p := &proposal{txn: txn, done: make(chan struct{})}
	if !n.queue.put(p) {
		return fsm.Verdict{}, errStopped
	}
	if n.distance() > 0 {
		select {
		case n.queue.distant <- struct{}{}:
		default:
		}
	}
	select {
	case <-p.done:
		return p.verdict, p.err
	case <-ctx.Done():
	}
	if n.queue.withdraw(p) {
		return fsm.Verdict{}, fault.From(ctx.Err())
	}
	select {
	case <-p.done:
		return p.verdict, p.err
	default:
	}
	return fsm.Verdict{}, fault.Wrap(ctx.Err(), fault.Unknown, "the request timed out; the change may have been applied: check before you retry")
}

// propose puts what waits into one entry after the other. When ctx ends it leaves nobody without an
// answer.
func (n *Node) propose(ctx context.Context) {
	for ended := false; ; {
		for batch := n.queue.take(); len(batch) > 0; batch = n.queue.take() {
			n.commit(batch)
		}
		if ended {
			return
		}
		select {
		case <-n.queue.wake:
		case <-ctx.Done():
			ended = true
		}
	}
}

// proposeBetween begins further entries at even intervals while the proposers wait for distant
// members. Otherwise a write would wait for most of a round trip before its own begins.
func (n *Node) proposeBetween(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	for {
		select {
		case <-n.queue.distant:
		case <-ctx.Done():
			return
		}
		sleep.For(ctx, n.distance()/perTrip)
		if len(n.queue.under) == maxUnder { // what waits in the queue can still be withdrawn
			continue
		}
		if batch := n.queue.take(); len(batch) > 0 {
			group.Go(func() { n.commit(batch) })
		}
	}
}

func (n *Node) commit(batch []*proposal) {
	txns := make([]fsm.Txn, len(batch))
	for i, p := range batch {
		txns[i] = p.txn
	}
	verdicts, undecided, err := n.apply(txns)
	for i, p := range batch {
		switch {
		case undecided != nil:
			p.err = explain(&Undecided{undecided, i})
		case err != nil:
			p.err = err
		default:
			p.verdict = verdicts[i]
		}
		close(p.done)
	}
}

// apply returns the verdicts of a new entry, or the entry itself if the leadership ends first.
func (n *Node) apply(txns []fsm.Txn) (verdicts []fsm.Verdict, undecided *tracked, err error) {
	data, err := fsm.Encode(txns)
	if err != nil {
		return nil, nil, err
	}
	inst, done := n.use()
	if inst == nil {
		return nil, nil, errNoLeader
	}
	defer done()
	n.queue.under <- struct{}{}
	defer func() { <-n.queue.under }()
	entry := n.outcomes.track(data, n.cfg.FSM.State())
	f := inst.Apply(data, 0)
	if err = f.Error(); errors.Is(err, raft.ErrLeadershipLost) {
		n.outcomes.lost(entry, f.Index())
		return nil, entry, nil
	}
	n.outcomes.forget(entry)
	if err != nil {
		return nil, nil, explain(err)
	}
	verdicts, ok := f.Response().([]fsm.Verdict)
	if !ok {
		err, _ := f.Response().(error)
		return nil, nil, fault.Wrap(err, fault.Unknown, "this node can no longer apply the log; check on another node whether the change was applied")
	}
	return verdicts, nil, nil
}

// explain tells errors of Raft that certainly had no effect from those that may have had one.
func explain(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fault.Wrap(err, errNoLeader.Kind, "%s", errNoLeader.Msg)
	}
	return fault.Wrap(err, fault.Unknown, "the leader changed during the request; the change may have been applied: check before you retry")
}
