package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// Deriver keeps the views of an unsealed node up to date. It implements fsm.Deriver.
type Deriver struct {
	ring  *keyring.Keyring
	items *btree.Map[string, *item]
	paths map[fsm.Name]string // the keys of items
	homes map[string]*home    // never altered: replaced
	// opening are namespaces that have their keys again, and not all of their records yet. Nobody
	// sees them before. Never altered: replaced.
	opening map[string]*home
	// closing are namespaces that are gone from both, while some of their records are still here.
	closing map[string]*home
	// unheard says that a record has changed meanwhile whose path was not known yet, so that its
	// watchers have to list again.
	unheard bool
	marks   marks
	groups  groupLog
	// spellings are as in derived.
	spellings *btree.Map[string, string]
	held      held
	expiry    expiry
	orders    []setBack
	promoted  promotions
	lost      *lost
	observer  observer
	terms     []int
	feed      *Feed
	opener    opener
	batch     batch
	inBatch   bool
	// opened is told of each change in the open area; a nil value is a removal. It must not wait.
	opened func(path string, value []byte)
	// Keyring returns what the keyring is now, from its wrapped form, or nil if this node has not
	// been given the root key of a rekey: then nothing is derived any more, as if it were sealed.
	// It must not wait. Without it the keyring stays what it is.
	Keyring func(wrapped []byte) *keyring.Keyring
	// blind says that this node lacks the keys.
	blind bool
}

// degree gives the large trees nodes of up to 31 items, half the default. Each entry of the log
// copies the nodes on the way to what it changes, and that is most of what applying it allocates.
const degree = 16

// place is where the item of a sealed name is.
type place struct {
	home *home
	path string
}

// NewDeriver returns a deriver that tells feed of each change and opened of each change in the open
// area.
func NewDeriver(ring *keyring.Keyring, feed *Feed, opened func(path string, value []byte)) *Deriver {
	return &Deriver{ring: ring, feed: feed, opened: opened}
}

// Derive builds the views from nothing.
func (d *Deriver) Derive(s *fsm.State) (any, error) {
	d.endBatch()
	d.items, d.paths, d.terms = btree.NewMap[string, *item](degree), make(map[fsm.Name]string, s.Len()), nil
	d.homes, d.opening, d.closing, d.unheard = nil, nil, map[string]*home{}, false
	d.opener.shared = nil
	if wrapped, ok := s.Get(fsm.Open(OpenKeyring)); ok {
		if err := d.turn(wrapped.Value); err != nil || d.blind {
			return nil, err
		}
	}
	d.homes = map[string]*home{"": newHome("", nil, d.ring.Namespace(""))}
	d.lost, d.spellings, d.held = newLost(), new(btree.Map[string, string]), held{new(btree.Map[string, int64])}
	d.marks, d.expiry, d.orders = newMarks(s.Index()), newExpiry(s.Index()), ordersOf(s)
	d.promoted, d.groups = promotionsOf(s), newGroupLog()
	waiting := map[string][]found{"": make([]found, 0, s.Len())}
	for name, r := range s.Scan("") {
		if !isOpen(name) {
			it := d.newItem(name, r.Value, r.Revision)
			id := homeOf(it.sealed)
			waiting[id] = append(waiting[id], found{item: it})
		}
	}
	if err := d.takeIn(waiting); err != nil {
		return nil, err
	}
	for id, records := range waiting {
		for _, r := range records {
			d.lost.add(id, r.name)
		}
	}
	d.feed.reset(s.Epoch(), s.Index())
	return d.publish(), nil
}

// tell adds an event of a place. Nobody watches core's own records, and when very many of them
// change at once, such as tokens that expire, watchers of secrets must not lose their place in the
// feed. The exceptions are the records about single credentials, which the inventory follows.
func (p place) tell(events []Event, e Event) []Event {
	if strings.HasPrefix(p.path, "core/") && CredentialOf(p.path) == p.path {
		return events
	}
	e.Namespace, e.Path = p.home.id, p.path
	return append(events, e)
}

// Compact implements fsm.Deriver.
func (d *Deriver) Compact(last any) any {
	if d.blind {
		return last
	}
	d.items.ScanMut(func(string, *item) bool { return true })
	d.expiry.due.ScanMut(func(expiring) bool { return true })
	return d.publish()
}

func (d *Deriver) publish() *derived {
	return &derived{items: itemTree{d.items.Copy()}, homes: d.homes, opening: d.opening, complete: d.complete(), marks: d.marks.copy(), groups: d.groups, spellings: d.spellings.Copy(), held: d.held.Copy(), expiry: d.expiry.copy(), lost: d.lost, observer: &d.observer, terms: slices.Clone(d.terms)}
}

// newItem returns the item of a record that is not opened yet.
func (d *Deriver) newItem(name fsm.Name, value []byte, revision uint64) *item {
	position, sealed := d.promoted.split(value, revision)
	return &item{name: name, revision: revision, position: position, sealed: sealed}
}

// put opens a record for its path and index. A record whose namespace is gone or sealed has
// neither.
func (d *Deriver) put(name fsm.Name, value []byte, revision uint64) (at place, x *engine.Index, err error) {
	it := d.newItem(name, value, revision)
	id := homeOf(it.sealed)
	if it.home = cmp.Or(d.homes[id], d.opening[id]); it.home == nil {
		d.lost.add(id, name)
		d.unheard = d.unheard || len(d.opening) > 0
		return at, nil, nil
	}
	whole, err := d.opener.describe(it)
	if err == nil {
		d.paths[name] = whole
		at, err = d.take(whole, it)
	}
	return at, it.index, err
}

// take puts an opened record into the views, except for paths.
func (d *Deriver) take(whole string, it *item) (at place, err error) {
	h, revision := it.home, it.revision
	path := whole[len(h.prefix):] // one copy of the path for all
	at = place{h, path}
	d.mark(h, path, revision)
	before, known := d.items.Set(whole, it)
	d.expires(h, whole, before, it, revision)
	if known {
		d.held.count(h, path, before, -1)
		d.countTerm(before, -1)
	} else {
		d.spell(h, path, revision, true)
	}
	d.held.count(h, path, it, 1)
	d.countTerm(it, 1)
	if known && before.revision == revision {
		return at, nil // it is only sealed anew
	}
	if id, ok := strings.CutPrefix(path, KeysPrefix); ok {
		if len(id) != 2*idSize {
			return at, errID
		}
		r, err := it.open(path)
		if err != nil {
			return at, err
		}
		d.enter(newHome(id, h, d.tenant(id, r.Value)), h)
		secret.Wipe(r.Value)
	} else if id, ok := strings.CutPrefix(path, SealsPrefix); ok {
		d.lost.note(id, it.index)
	}
	return at, nil
}

// enter takes in a namespace that has its keys. It is not shown while records wait for them, nor
// before the one above it.
func (d *Deriver) enter(h, above *home) {
	into := &d.homes
	if d.opening[above.id] != nil || len(d.lost.names[h.id]) > 0 {
		into, d.lost.opening = &d.opening, true
	}
	all := maps.Clone(*into)
	if all == nil {
		all = map[string]*home{}
	}
	all[h.id] = h
	*into = all
	if d.closing[h.id] != nil { // sealed a moment ago: what it still has stays
		delete(d.closing, h.id)
		for _, id := range d.inside(h) {
			if in := d.closing[id]; in != nil {
				d.enter(in, h)
			}
		}
	}
}

// inside returns the ids of the namespaces whose keys are known in this one.
func (d *Deriver) inside(h *home) (ids []string) {
	prefix := h.prefix + KeysPrefix
	d.items.Ascend(prefix, func(path string, _ *item) bool {
		id, ok := strings.CutPrefix(path, prefix)
		if ok {
			ids = append(ids, id)
		}
		return ok
	})
	return ids
}

// piece is how many records are opened or dropped at a time: a few milliseconds' work.
const piece = 256

func (d *Deriver) complete() bool { return len(d.opening)+len(d.closing) == 0 }

// proceed drops some of the records of closed namespaces, then opens some that have waited for
// keys. After the last of these it shows their namespaces, all at once: what one holds can depend
// on those above and below. It reports whether it is done now.
func (d *Deriver) proceed(s *fsm.State) (done bool, err error) {
	if d.complete() {
		return false, nil
	}
	left := piece
	for id, h := range d.closing {
		if left -= d.drop(h, left, s.Index()); left == 0 {
			return false, nil
		}
		delete(d.closing, id)
	}
	for names := d.awaited(); names != nil; names = d.awaited() {
		for name := range names {
			if left == 0 {
				return false, nil
			}
			left--
			delete(names, name)
			r, ok := s.Get(name)
			if !ok {
				continue
			}
			at, _, err := d.put(name, r.Value, r.Revision)
			if err != nil {
				return false, err
			}
			d.mark(at.home, at.path, s.Index())
		}
	}
	d.homes = maps.Clone(d.homes)
	maps.Copy(d.homes, d.opening)
	d.opening, d.lost.opening = nil, false
	if d.unheard {
		d.feed.reset(s.Epoch(), s.Index())
		d.unheard = false
	}
	return true, nil
}

// awaited returns the records that one of the opening namespaces still lacks, nil when there are
// none.
func (d *Deriver) awaited() map[fsm.Name]bool {
	for id := range d.opening {
		if names := d.lost.names[id]; len(names) > 0 {
			return names
		}
		delete(d.lost.names, id)
	}
	return nil
}

func (d *Deriver) remove(name fsm.Name, revision uint64) (at place, known bool) {
	whole, known := d.paths[name]
	if !known {
		return at, false
	}
	delete(d.paths, name)
	before, known := d.items.Delete(whole)
	if !known {
		return at, false
	}
	at = place{before.home, whole[len(before.home.prefix):]}
	d.expires(at.home, whole, before, nil, revision)
	d.held.count(at.home, at.path, before, -1)
	d.countTerm(before, -1)
	d.spell(at.home, at.path, revision, false)
	d.mark(at.home, at.path, revision)
	if id, ok := strings.CutPrefix(at.path, KeysPrefix); ok {
		d.close(id)
	} else if id, ok := strings.CutPrefix(at.path, SealsPrefix); ok {
		d.lost.note(id, nil)
	}
	return at, true
}

// close hides a namespace with all that are in it. Their records are lost until the keys come back.
func (d *Deriver) close(id string) {
	h := cmp.Or(d.homes[id], d.opening[id])
	if h == nil {
		return
	}
	d.homes, d.opening = maps.Clone(d.homes), maps.Clone(d.opening)
	delete(d.homes, id)
	delete(d.opening, id)
	d.lost.opening = len(d.opening) > 0
	d.closing[id], d.opener.shared = h, nil // labels must not outlive a seal
	for _, in := range d.inside(h) {
		d.close(in)
	}
}

// drop forgets up to so many records of a closed namespace, and returns how many there were.
func (d *Deriver) drop(h *home, most int, revision uint64) int {
	var gone []*item
	d.items.Ascend(h.prefix, func(path string, it *item) bool {
		if len(gone) == most || !strings.HasPrefix(path, h.prefix) {
			return false
		}
		gone = append(gone, it)
		return true
	})
	for _, it := range gone {
		d.remove(it.name, revision)
		d.lost.add(h.id, it.name)
	}
	return len(gone)
}

func (d *Deriver) mark(h *home, path string, revision uint64) {
	for i, prefix := range marked {
		if strings.HasPrefix(path, prefix) {
			d.setMark(h.id, i, revision)
		}
	}
	if strings.HasPrefix(path, marked[Groups]) {
		d.logGroup(h, path)
	}
	switch _, inside, _ := strings.Cut(path, "/"); {
	case inside == engine.IssuerCatalog, strings.HasPrefix(inside, engine.IssuerPrefix):
		d.setMark(h.id, Issuers, revision)
		d.setMark(revocations, Issuers, revision)
	case inside == engine.TrustEdition, strings.HasPrefix(inside, engine.RevokedPrefix):
		d.setMark(revocations, Issuers, revision)
	}
}

func (d *Deriver) setMark(namespace string, kind int, revision uint64) {
	d.marks.set(namespace, kind, revision)
	if t := marksTopic(namespace); d.inBatch && !slices.Contains(d.batch.broad, t) {
		d.batch.broad = append(d.batch.broad, t)
	}
}

func isOpen(name fsm.Name) bool { return strings.HasPrefix(string(name), string(fsm.Open(""))) }
