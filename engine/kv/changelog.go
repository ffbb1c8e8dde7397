package kv

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const (
	// maxLog leaves room in a transaction for two values of the maximum size.
	maxLog = 768 << 10
	// maxCompared bounds the bytes that are opened to derive a log that is not stored.
	maxCompared = 50 << 20
)

// changeLog says which variables each version changed, oldest first. See
// docs/internals/design/secrets.md#variable-history.
type changeLog []*peerv1.KvLogEntry

// step is one change of one variable.
type step struct {
	*peerv1.KvChange
	in *peerv1.KvLogEntry
}

func (s step) removes() bool { return s.Kind == peerv1.KvChange_KIND_REMOVED }
func (s step) made() int64   { return s.in.Created - s.Age }

// lineage is equal for values with the same credential.
func (s step) lineage() uint64 { return cmp.Or(s.Embedded, s.Digest) }

func (l changeLog) steps(yield func(step) bool) {
	for _, entry := range l {
		for _, c := range entry.Changes {
			if !yield(step{c, entry}) {
				return
			}
		}
	}
}

// timelines returns each variable's changes, oldest first, as far back as none is missing.
func (l changeLog) timelines() map[string][]step {
	all := map[string][]step{}
	for s := range l.steps {
		if name := string(s.Name); s.in.Partial {
			all[name] = []step{s}
		} else {
			all[name] = append(all[name], s)
		}
	}
	return all
}

// current returns the last change of each variable that is set.
func (l changeLog) current() map[string]step {
	all := map[string]step{}
	for s := range l.steps {
		if all[string(s.Name)] = s; s.removes() {
			delete(all, string(s.Name))
		}
	}
	return all
}

// lineages returns the changes that wrote each credential, oldest first.
func (l changeLog) lineages() map[uint64][]step {
	all := map[uint64][]step{}
	for s := range l.steps {
		all[s.lineage()] = append(all[s.lineage()], s)
	}
	return all
}

func digest(text []byte) uint64 {
	sum := sha256.Sum256(text)
	n, _ := protowire.ConsumeFixed64(sum[:])
	return n
}

// changeTo describes a new value. Equal values without a credential, such as "true", are unrelated
// unless they have the same name.
func changeTo(name string, text []byte, sum uint64) *peerv1.KvChange {
	c := &peerv1.KvChange{Name: []byte(name), Digest: sum}
	class.Value{Data: text}.AppendMembers(nil)[0].Walk("", func(part []byte, secret bool) {
		if secret && c.Embedded == 0 {
			c.Embedded = digest(part)
		}
	})
	if c.Embedded = cmp.Or(c.Embedded, sum^digest(c.Name)); c.Embedded == sum {
		c.Embedded = 0
	}
	return c
}

// logger appends versions to a log.
type logger struct {
	log      changeLog
	current  map[string]step
	lineages map[uint64][]step
}

func newLogger(l changeLog) *logger { return &logger{l, l.current(), l.lineages()} }

// add compares a version with the log, and not with the version before, which may be destroyed.
func (w *logger) add(v version, value, encodedReferences []byte) (*peerv1.KvLogEntry, error) {
	entry := &peerv1.KvLogEntry{Version: v.number, Created: v.created, Writer: v.writer, Size: uint32(len(value) + len(encodedReferences))}
	consecutive := v.number == 1 || len(w.log) > 0 && w.log[len(w.log)-1].Version == v.number-1
	before := w.current
	w.current = make(map[string]step, len(before))
	references, files, err := loadReferences(encodedReferences)
	compare := func(name string, text []byte, plain uint64) {
		sum := plain
		if slices.Contains(files, name) {
			sum++
		}
		s, existed := before[name]
		if delete(before, name); !existed || s.Digest != sum {
			if s = (step{changeTo(name, text, plain), entry}); sum != plain { // a value keeps its age as a file
				s.Digest, s.Embedded = sum, s.lineage()
			}
			switch {
			case !consecutive:
				s.Age = v.created - v.made + v.replaced
			case existed:
				s.Kind, s.First = peerv1.KvChange_KIND_CHANGED, v.number
			default:
				s.Kind, s.First = peerv1.KvChange_KIND_ADDED, v.number
			}
			earlier := w.lineages[s.lineage()]
			if len(earlier) > 0 {
				s.First, s.Age = earlier[0].First, v.created-earlier[0].made()
			}
			entry.Changes, w.lineages[s.lineage()] = append(entry.Changes, s.KvChange), append(earlier, s)
		}
		w.current[name] = s
	}
	for f := range jsonobject.Fields(value) {
		text, isString := jsonobject.Text(f.Value)
		if !isString && string(f.Value) != "null" { // a program receives 8080 like "8080"
			text = f.Value
		}
		compare(f.Name(), text, digest(text))
	}
	for _, r := range references {
		text := []byte(reference.Text(r))
		compare(r.Name, text, ^digest(text)) // a literal can have the same text
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		entry.Changes = append(entry.Changes, &peerv1.KvChange{Name: []byte(name), Kind: peerv1.KvChange_KIND_REMOVED})
	}
	w.log = append(w.log, entry)
	return entry, err
}

func (e *edit) logsChanges() bool {
	return e.class() == conclavev1.Class_CLASS_VARIABLES
}

// loadLog sets e.log to the stored log, or else derives one.
func (e *edit) loadLog() error {
	if e.log != nil || len(e.versions) == 0 {
		return nil
	}
	if len(e.changes) == 0 {
		return e.deriveLog()
	}
	stored := new(peerv1.KvChangeLog)
	if proto.Unmarshal(e.changes, stored) != nil {
		return errDamaged
	}
	e.log = stored.Entries
	return nil
}

func (e *edit) deriveLog() error {
	if err := e.trace(); err != nil {
		return err
	}
	last := len(e.versions) - 1
	records := make([][]byte, len(e.versions))
	records[last] = joinOlder(e.value, e.references)
	for i, size := last-1, 0; i >= 0 && size < maxCompared; i-- {
		if r, ok, err := e.call.Tx.Get(versionPath(e.call.Path, e.number(i))); err != nil {
			return err
		} else if ok {
			records[i], size = r.Value, size+len(r.Value)
		}
	}
	w := newLogger(nil)
	for i, v := range e.versions {
		if value, references := splitOlder(v.kind, records[i]); v.kind == object && jsonobject.Check(value) == nil {
			if _, err := w.add(v, value, references); err != nil {
				return err
			}
		}
	}
	if e.log = w.log; len(e.log) == 0 || e.log[len(e.log)-1].Version != e.index.Version {
		return nil
	}
	return e.eachFieldTime(e.versions[last], e.value, func(name string, made *int64) {
		for _, s := range w.lineages[w.current[name].lineage()] {
			s.Age = max(s.in.Created-*made, 0)
		}
	})
}

// eachFieldTime visits the fields of v that have an age, with the time at which their value first
// appeared. It stores the times that visit changes.
func (e *edit) eachFieldTime(v version, value []byte, visit func(name string, made *int64)) error {
	members := class.Value{Object: true, Data: value}.AppendMembers(nil)
	ages, err := decodeAges(nil, e.fieldAges, len(members))
	if err != nil {
		return err
	}
	i := 0
	for f := range jsonobject.Fields(value) {
		if made := v.made - ages[i]; !members[i].IsNeverSecret() {
			visit(f.Name(), &made)
			ages[i] = v.made - made
		}
		i++
	}
	e.fieldAges = encodeAges(ages)
	return nil
}

// logChanges adds the next version to the loaded log. A restored value gets its original age.
func (e *edit) logChanges(v version, value, references []byte) error {
	if !e.logsChanges() || v.kind != object {
		return nil
	}
	w := newLogger(e.log)
	entry, err := w.add(v, value, references)
	if err != nil {
		return err
	}
	if e.log = w.log; v.writer != "" { // the importer of a history did not write it
		a := e.call.Attribution
		entry.Entity, entry.Proposer, entry.ProposerEntity, entry.Restored = e.call.Holder().Entity, a.Proposer.Name, a.Proposer.Entity, a.Restored
	}
	return e.eachFieldTime(v, value, func(name string, made *int64) {
		s := w.current[name]
		if s.in != entry {
			return
		}
		if first := w.lineages[s.lineage()][0]; first.in != entry && (first.Digest == s.Digest || s.made() < *made) {
			*made = s.made()
		} else if *made < s.made() { // the value is older than the log knows
			s.First = 0
		}
		s.Age = v.created - *made
	})
}

// storeLog encodes the log after pruning. If it is too large, its oldest entries become partial.
func (e *edit) storeLog() (err error) {
	if e.changes = nil; !e.logsChanges() {
		return nil
	}
	for complete := len(e.log); complete > 0; complete /= 2 {
		for i, entry := range e.log {
			_, kept := position(e.versions, entry.Version)
			entry.Partial = entry.Partial || !kept || i < len(e.log)-complete
		}
		e.log = e.log.compact()
		if e.changes, err = proto.Marshal(&peerv1.KvChangeLog{Entries: e.log}); len(e.changes) <= maxLog {
			return err
		}
	}
	e.changes = nil
	return nil
}

// compact leaves each variable only its newest change in a partial entry. That change keeps an
// earlier one from passing for the variable's last.
func (l changeLog) compact() changeLog {
	mentioned, ended := map[string]bool{}, map[string]bool{}
	for s := range l.steps {
		if !s.in.Partial {
			mentioned[string(s.Name)] = true
		}
	}
	for _, entry := range slices.Backward(l) {
		if entry.Partial {
			entry.Changes = slices.DeleteFunc(entry.Changes, func(c *peerv1.KvChange) bool {
				obsolete := ended[string(c.Name)] || c.Kind == peerv1.KvChange_KIND_REMOVED && !mentioned[string(c.Name)]
				ended[string(c.Name)] = true
				return obsolete
			})
		}
	}
	return slices.DeleteFunc(l, func(entry *peerv1.KvLogEntry) bool { return entry.Partial && len(entry.Changes) == 0 })
}
