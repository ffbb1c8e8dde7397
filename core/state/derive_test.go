package state

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/tidwall/btree"

	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// replica is an unsealed node that follows a log.
type replica struct {
	*fsm.FSM
	feed Feed
}

// replicas follow one log.
type replicas struct {
	testing.TB
	ring  *keyring.Keyring
	nodes []*replica
	index uint64
	log   []*raft.Log
}

func newReplicas(t testing.TB, n int) *replicas {
	r := &replicas{TB: t, ring: keyring.New("test")}
	for range n {
		node := &replica{FSM: fsm.New(fsm.Options{})}
		r.unseal(node)
		r.nodes = append(r.nodes, node)
	}
	return r
}

func (r *replicas) unseal(n *replica) {
	if err := n.SetDeriver(NewDeriver(r.ring, &n.feed, func(string, []byte) {})); err != nil {
		r.Fatal(err)
	}
}

// commit computes a transaction on the first node.
func (r *replicas) commit(change func(tx *Tx)) {
	r.Helper()
	tx := r.nodes[0].view("").Begin(true)
	change(tx)
	data, err := fsm.Encode([]fsm.Txn{tx.Txn()})
	if err != nil {
		r.Fatal(err)
	}
	r.index++
	r.log = append(r.log, &raft.Log{Index: r.index, Type: raft.LogCommand, Data: data})
	for _, n := range r.nodes {
		if v := n.Apply(r.log[len(r.log)-1]).([]fsm.Verdict); !v[0].Committed() {
			r.Fatal("a guard has failed")
		}
	}
}

// view is nil when the namespace is not open.
func (n *replica) view(id string) *View {
	root, _ := From(n.State())
	if v, ok := root.In(id); ok {
		return v
	}
	return nil
}

// open returns in how many pieces the node has done what it had put off.
func (n *replica) open() (pieces int) {
	for ; !n.view("").Complete(); pieces++ {
		n.Continue()
	}
	return pieces
}

func (n *replica) check(t *testing.T, id string, want map[string]string) {
	t.Helper()
	v := n.view(id)
	if v == nil {
		t.Fatalf("%s is not open", id)
	}
	left := len(want)
	for path := range v.Scan("kv/", "") {
		if r, _, err := v.Get(path); err != nil || string(r.Value) != want[path] {
			t.Fatalf("%s: %v, want %q", path, err, want[path])
		}
		left--
	}
	if left != 0 {
		t.Fatalf("%d records are missing", left)
	}
}

const (
	large = "0123456789abcdef01234567"
	inner = "1123456789abcdef01234567"
)

// fill makes a namespace of many records, with another in it that has as many.
func (r *replicas) fill() map[string]string {
	keys := func(id string) func(*Tx) {
		return func(tx *Tx) { tx.Put(KeysPrefix+id, &engine.Record{Value: bytes.Repeat([]byte(id[:1]), 32)}) }
	}
	r.commit(keys(large))
	r.commit(func(tx *Tx) { keys(inner)(tx.In(r.nodes[0].view(large))) })
	want := map[string]string{}
	r.commit(func(tx *Tx) {
		for i := range 4 * piece {
			path := fmt.Sprintf("kv/%d", i)
			want[path] = path
			for _, id := range []string{large, inner} {
				tx.In(r.nodes[0].view(id)).Put(path, &engine.Record{Value: []byte(path)})
			}
		}
	})
	return want
}

// Unsealing opens the records in parts, and takes them in by their paths and not as they were
// written. The views are the same, also of namespaces in namespaces.
func TestUnsealingGivesTheViewsOfTheLog(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 2)
	want := r.fill()
	r.commit(func(tx *Tx) {
		for i := range 3 * piece {
			token := fmt.Sprintf("core/tokens/%d", i)
			if i%2 == 0 {
				tx.Put(token, &engine.Record{Index: engine.Index{Expires: int64(i), Gone: i%4 == 0}})
			}
			tx.Put(fmt.Sprintf("%smount/%d", LeasesPrefix, i), lease(tx.View.Holder(token, HolderSelf), int64(i)))
		}
	})
	r.unseal(r.nodes[1])
	r.nodes[1].check(t, large, want)
	r.nodes[1].check(t, inner, want)
	followed, built := r.nodes[0].view(""), r.nodes[1].view("")
	if !slices.Equal(followed.items.tree.(itemMap).Keys(), built.items.tree.(itemMap).Keys()) || !slices.Equal(followed.expiry.due.(*btree.BTreeG[expiring]).Items(), built.expiry.due.(*btree.BTreeG[expiring]).Items()) {
		t.Error("the paths or their expirations differ")
	}
	for _, v := range []*View{followed, built} {
		if ended := slices.Collect(v.Ended("")); len(ended) != 3*piece*3/4 {
			t.Errorf("%d of %d holders have ended, not three in four", len(ended), 3*piece)
		}
	}
}

func TestUnsealingFailsOnADamagedRecord(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	r.fill()
	_ = r.nodes[0].SetDeriver(nil)
	data, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{{Name: fsm.Sealed([32]byte{0xff}), Value: make([]byte, 100)}}}})
	if err != nil {
		t.Fatal(err)
	}
	r.nodes[0].Apply(&raft.Log{Index: r.index + 1, Type: raft.LogCommand, Data: data})
	if err := r.nodes[0].SetDeriver(NewDeriver(r.ring, new(Feed), nil)); !fault.Is(err, fault.Internal) {
		t.Errorf("unsealing gives %v", err)
	}
}

// seal takes the keys of the large namespace out of the state, and returns what brings them back.
func (r *replicas) seal() (unseal func(*Tx)) {
	var own *engine.Record
	r.commit(func(tx *Tx) {
		own, _, _ = tx.Get(KeysPrefix + large)
		tx.Put(SealsPrefix+large, &engine.Record{Index: engine.Index{Description: large + " " + inner}})
		tx.Delete(KeysPrefix + large)
	})
	return func(tx *Tx) {
		tx.Put(KeysPrefix+large, own)
		tx.Put(SealsPrefix+large, new(engine.Record))
	}
}

// A namespace that has its keys again can have a million records. Opening all of them in the entry
// that brings the keys would keep the whole log waiting, and with it every other namespace.
func TestLogGoesOnWhileANamespaceIsOpened(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 2)
	want := r.fill()
	ahead, behind := r.nodes[0], r.nodes[1]
	unseal := r.seal()
	if behind.view(large) != nil || behind.view(inner) != nil {
		t.Fatal("a sealed namespace is shown")
	}
	if pieces := ahead.open(); pieces < 7 {
		t.Errorf("%d records were dropped in %d pieces besides the entry that seals", 8*piece, pieces)
	}
	behind.open()
	r.commit(unseal)
	from := engine.Revision{Index: r.index}
	if pieces := ahead.open(); pieces < 7 {
		t.Errorf("%d records were opened in %d pieces besides the entry with the keys", 8*piece, pieces)
	}
	ahead.check(t, large, want)

	r.commit(func(tx *Tx) { tx.Put("kv/other", &engine.Record{Value: []byte("v")}) })
	behind.check(t, "", map[string]string{"kv/other": "v"})
	if behind.view(large) != nil || behind.view(inner) != nil || !behind.view("").Opening(large) {
		t.Fatal("a namespace is shown before all of its records are there")
	}
	if lost := behind.view("").Lost(1); len(lost) > 0 {
		t.Error("records that wait for their turn are taken for those of deleted namespaces")
	}

	// The node that is ahead changes what the other has not opened yet.
	r.commit(func(tx *Tx) {
		for _, id := range []string{large, inner} {
			in := tx.In(ahead.view(id))
			for path := range want {
				switch path[len(path)-1] {
				case '0':
					in.Delete(path)
				case '1':
					in.Put(path, &engine.Record{Value: []byte("changed")})
				}
			}
			in.Put("kv/new", &engine.Record{Value: []byte("new")})
		}
	})
	for path := range want {
		switch path[len(path)-1] {
		case '0':
			delete(want, path)
		case '1':
			want[path] = "changed"
		}
	}
	want["kv/new"] = "new"
	behind.open()
	for _, n := range r.nodes {
		n.check(t, large, want)
		n.check(t, inner, want)
	}
	if err := behind.feed.Holds(from); !fault.Is(err, fault.OutOfRange) {
		t.Errorf("a watcher is not told that changes are missing: %v", err)
	}
}

// A namespace, or a node, can be sealed again while it is being opened.
func TestOpeningIsCutShort(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	want, n := r.fill(), r.nodes[0]
	unseal := r.seal()
	for pieces := range 30 {
		r.commit(unseal)
		for range pieces {
			n.Continue()
		}
		r.seal()
		for range pieces % 11 {
			n.Continue()
		}
		if n.view(large) != nil || n.view(inner) != nil {
			t.Fatalf("after %d pieces something is left open", pieces)
		}
		if lost := n.view("").Lost(1); len(lost) > 0 {
			t.Fatalf("after %d pieces sealed records are taken for deleted ones", pieces)
		}
	}
	n.open()
	r.commit(unseal)
	n.Continue()
	if _, known := n.view("").Within(); known {
		t.Error("the namespaces in one that is being opened are known")
	}
	if err := n.SetDeriver(nil); err != nil {
		t.Fatal(err)
	}
	n.Continue()
	r.unseal(n)
	n.check(t, large, want)
	n.check(t, inner, want)
	if all, known := n.view("").Within(); !known || !slices.Equal(all, []string{"", large, inner}) {
		t.Errorf("within the root namespace: %q", all)
	}
}

// keep stores a keyring, of which the nodes have the keys from then on.
func (r *replicas) keep(ring *keyring.Keyring) {
	r.ring = ring
	r.commit(func(tx *Tx) { tx.PutOpen(OpenKeyring, []byte("wrapped")) })
}

// follow lets a node take over the keyring that it is told of.
func (r *replicas) follow(n *replica) *Deriver {
	d := NewDeriver(r.ring, &n.feed, func(string, []byte) {})
	d.Keyring = func([]byte) *keyring.Keyring { return r.ring }
	if err := n.SetDeriver(d); err != nil {
		r.Fatal(err)
	}
	return d
}

// A node that lags can get a snapshot while it opens a namespace. The keyring in it was taken over
// for that namespace, too, whose keys are not known yet in the new state, and the node stopped.
func TestSnapshotWhileANamespaceIsOpened(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	r.fill()
	n := r.nodes[0]
	d := r.follow(n)
	r.keep(r.ring.Rotate())
	unseal := r.seal()
	n.open()
	r.commit(unseal)
	if !n.view("").Opening(large) {
		t.Fatal("the namespace is open at once")
	}
	if _, err := d.Derive(n.State()); err != nil {
		t.Fatal(err)
	}
	if len(d.homes) != 3 || !d.complete() {
		t.Errorf("the snapshot opens %d namespaces of 3", len(d.homes))
	}
}

// A namespace can have its keys back before a node has let go of all its records. Those in it then
// kept the keys of before, and the node stopped at the first record of a key term that had begun
// meanwhile.
func TestKeyTermWhileANamespaceIsClosed(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	want, n := r.fill(), r.nodes[0]
	r.follow(n)
	behind := &replica{FSM: fsm.New(fsm.Options{})}
	r.follow(behind)
	behind.ApplyBatch(r.log)
	before := len(r.log)
	unseal := r.seal()
	n.open()
	r.keep(r.ring.Rotate())
	r.commit(unseal)
	n.open()
	behind.ApplyBatch(r.log[before:]) // all at once, so that it lets go of nothing in between
	r.nodes = append(r.nodes, behind)
	want["kv/new"] = "new"
	r.commit(func(tx *Tx) { tx.In(n.view(inner)).Put("kv/new", &engine.Record{Value: []byte("new")}) })
	behind.open()
	behind.check(t, inner, want)
	txn, _, err := behind.view("").Reseal(2, "")
	if err != nil || len(txn.Changes) == 0 {
		t.Fatalf("%d records are sealed anew: %v", len(txn.Changes), err)
	}
	for _, c := range txn.Changes {
		if it := (&item{sealed: c.Value, home: &home{id: homeOf(c.Value)}}); it.term() != 2 {
			t.Fatalf("a record is sealed anew under the key term %d", it.term())
		}
	}
}

func TestWatchersGetEveryEventOfALargeEntry(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	const records = 1000
	for round := range 2 {
		r.commit(func(tx *Tx) {
			for i := range records {
				if path := fmt.Sprintf("kv/%d", i); round == 0 {
					tx.Put(path, &engine.Record{Value: []byte(path)})
				} else {
					tx.Delete(path)
				}
			}
		})
	}
	r.nodes[0].check(t, "", nil)
	if events := r.nodes[0].feed.events; len(events) != 2*records || events[records-1].Purged || !events[records].Purged {
		t.Errorf("the feed has %d events", len(events))
	}
}

func TestCompactionKeepsTheStateAndItsViews(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 2)
	want := r.fill()
	compacted, before := r.nodes[1], r.nodes[1].State()
	if compacted.Compact(); compacted.State() == before {
		t.Fatal("the old trees are still published")
	}
	compacted.check(t, inner, want)
	r.commit(func(tx *Tx) { tx.In(r.nodes[0].view(inner)).Delete("kv/0") })
	delete(want, "kv/0")
	compacted.check(t, inner, want)
	if compacted.State().Digest() != r.nodes[0].State().Digest() || before.Len() != compacted.State().Len()+1 {
		t.Error("the compacted node differs, or its earlier state has changed")
	}
}

func TestWaiterSeesAChangeDuringItsDecision(t *testing.T) {
	const mine, sameSlot topic = 1, 1 + changeSlots
	for name, c := range map[string]struct {
		changed []topic
		woken   int
	}{
		"its record":                {[]topic{mine}, 1},
		"its record, then the slot": {[]topic{mine, sameSlot}, 1},
		"only the slot":             {[]topic{sameSlot, sameSlot}, 0},
	} {
		var f Feed
		w := f.NewWaiter()
		f.add(1, &batch{records: c.changed})
		if w.Sleep(&Dependencies{topics: []topic{everything, mine}}); len(w.Woken()) != c.woken {
			t.Errorf("%s: woken %d times, want %d", name, len(w.Woken()), c.woken)
		}
		if w.Close(); len(f.waiters) > 0 {
			t.Errorf("%s: a closed waiter stays in the index", name)
		}
	}
}

// Under load, every slot has a recent change. A stream was then authorized again after each pass.
func TestWaiterKnowsTheChangesOfItsTopics(t *testing.T) {
	const mine, sameSlot, another topic = 1, 1 + changeSlots, 1 + 2*changeSlots
	for name, c := range map[string]struct {
		changes batch
		woken   int
	}{
		"its record":     {batch{records: []topic{mine, sameSlot, another}}, 1},
		"a broad change": {batch{broad: []topic{mine}}, 1},
		"only the slot":  {batch{records: []topic{sameSlot, another}}, 0},
	} {
		var f Feed
		w := f.NewWaiter()
		sleep := func(since uint64) {
			w.Sleep(&Dependencies{topics: []topic{everything, mine}, since: engine.Revision{Index: since}})
		}
		sleep(0)
		f.add(1, &batch{records: []topic{mine}})
		f.add(2, &c.changes) // during a decision on the first state
		if sleep(1); len(w.Woken()) != c.woken {
			t.Errorf("%s: woken %d times, want %d", name, len(w.Woken()), c.woken)
		}
		if sleep(2); len(w.Woken()) != 0 {
			t.Errorf("%s: a change that the decision has seen wakes the waiter", name)
		}
	}
}
