package kv

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const noPredecessor = "the version before it is not available"

// logged opens a secret with its change log.
func logged(call *engine.Call) (*edit, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	return e, e.loadLog()
}

func changesIn(entry *peerv1.KvLogEntry) *conclavev1.VariableChanges {
	out := &conclavev1.VariableChanges{Version: entry.Version, Created: timestampOf(entry.Created), CreatedBy: entry.Writer, CreatedByEntity: present(&entry.Entity)}
	out.ProposedBy, out.ProposedByEntity, out.RestoredVersion = present(&entry.Proposer), present(&entry.ProposerEntity), present(&entry.Restored)
	for _, c := range entry.Changes {
		switch name := string(c.Name); c.Kind {
		case peerv1.KvChange_KIND_ADDED:
			out.Added = append(out.Added, name)
		case peerv1.KvChange_KIND_CHANGED:
			out.Changed = append(out.Changed, name)
		case peerv1.KvChange_KIND_REMOVED:
			out.Removed = append(out.Removed, name)
		default:
			out.Notes = []string{noPredecessor}
		}
	}
	slices.Sort(out.Added)
	slices.Sort(out.Changed)
	return out
}

func variableHistory(call *engine.Call, name string) (*conclavev1.VariableHistory, error) {
	e, err := logged(call)
	if err != nil {
		return nil, err
	}
	if name != "" {
		return e.historyOf(name), nil
	}
	out, entries := new(conclavev1.VariableHistory), map[uint32]*peerv1.KvLogEntry{}
	for _, entry := range e.log {
		entries[entry.Version] = entry
	}
	for i, v := range slices.Backward(e.versions) {
		changes := &conclavev1.VariableChanges{Version: v.number, Created: timestampOf(v.created), CreatedBy: v.writer}
		switch entry, err := entries[v.number], v.readable(v.number, call.Now); {
		case err != nil:
			changes.Notes = []string{err.Msg}
		case entry == nil || entry.Partial:
			changes.Notes = []string{"its changes are not recorded"}
		case i > 0 && entries[e.number(i-1)] == nil && len(entry.Changes) == 0:
			changes.Notes = []string{noPredecessor}
		default:
			changes = changesIn(entry)
		}
		out.Versions = append(out.Versions, changes)
	}
	if len(e.versions) < int(e.index.Version) {
		out.Incomplete = new(fmt.Sprintf("only %d of the %d versions are retained", len(e.versions), e.index.Version))
	}
	return out, nil
}

func (e *edit) historyOf(name string) *conclavev1.VariableHistory {
	out, steps := new(conclavev1.VariableHistory), e.log.timelines()[name]
	for i, s := range slices.Backward(steps) {
		changes := changesIn(s.in)
		if s.Kind == peerv1.KvChange_KIND_UNSPECIFIED {
			changes.CreatedBy, changes.CreatedByEntity, changes.ProposedBy, changes.ProposedByEntity = "", nil, nil, nil
			changes.Notes = []string{"set in this version or earlier; " + noPredecessor}
		}
		if !s.removes() {
			changes.ValueVersion = present(new(e.versionWith(steps[i:], e.isLive)))
		}
		if changes.ValueVersion != nil && s.Kind != peerv1.KvChange_KIND_UNSPECIFIED {
			if earlier := e.restoredVersion(steps[:i+1]); earlier != 0 {
				changes.Notes = []string{fmt.Sprintf("restored the value of version %d", earlier)}
			}
		}
		out.Versions = append(out.Versions, changes)
	}
	begins := e.index.Version + 1
	if len(steps) > 0 {
		begins = steps[0].in.Version
	}
	switch earlier, _ := position(e.versions, begins); {
	case len(steps) > 0 && (steps[0].Kind != peerv1.KvChange_KIND_ADDED || steps[0].in.Partial && begins > 1):
		out.Incomplete = new(fmt.Sprintf("changes before version %d are no longer retained", begins))
	case earlier < int(begins)-1: // the log forgets a removed variable
		out.Incomplete = new("earlier versions that are no longer retained may have had this variable")
	}
	return out
}

// restoredVersion returns the latest earlier change to the value of the last step, or 0. It ignores
// unreadable values, because a match would confirm a guess.
func (e *edit) restoredVersion(steps []step) uint32 {
	last := len(steps) - 1
	for i, s := range slices.Backward(steps[:last]) {
		if !s.removes() && s.Digest == steps[last].Digest && e.versionWith(steps[i:], e.isLive) != 0 {
			return s.in.Version
		}
	}
	return 0
}

func variableOrigins(call *engine.Call) (map[string]engine.VariableOrigin, error) {
	e, err := logged(call)
	if err != nil {
		return nil, err
	}
	all, lineages, writers := map[string]engine.VariableOrigin{}, e.log.lineages(), map[uint64][]engine.VariableWriter{}
	for s := range e.log.steps {
		for _, w := range s.authors() {
			if s.Kind != peerv1.KvChange_KIND_UNSPECIFIED && !slices.Contains(writers[s.lineage()], w) {
				writers[s.lineage()] = append(writers[s.lineage()], w)
			}
		}
	}
	for name, s := range e.log.current() {
		o := engine.VariableOrigin{
			FirstVersion: cmp.Or(s.First, lineages[s.lineage()][0].in.Version), FirstWritten: time.UnixMilli(s.made()),
			Uncertain: s.First == 0, Writers: writers[s.lineage()],
		}
		if s.Kind != peerv1.KvChange_KIND_UNSPECIFIED {
			o.Version, o.Written, o.Writer, o.Entity = s.in.Version, time.UnixMilli(s.in.Created), s.in.Writer, s.in.Entity
		}
		all[name] = o
	}
	return all, nil
}

func (s step) authors() []engine.VariableWriter {
	all := []engine.VariableWriter{{Name: s.in.Writer, Entity: s.in.Entity}}
	if s.in.Restored == 0 { // the proposer of a rollback supplies no value
		all = append(all, engine.VariableWriter{Name: s.in.Proposer, Entity: s.in.ProposerEntity})
	}
	return slices.DeleteFunc(all, func(w engine.VariableWriter) bool { return w.Name == "" })
}

func variableSpans(call *engine.Call) (all []engine.VariableSpan, err error) {
	e, err := logged(call)
	if err != nil {
		return nil, err
	}
	timelines := e.log.timelines()
	for _, name := range slices.Sorted(maps.Keys(timelines)) {
		last := e.index.Version
		for _, s := range slices.Backward(timelines[name]) {
			if !s.removes() {
				all = append(all, engine.VariableSpan{
					Name: name, First: s.in.Version, Last: last, IsLogged: len(e.changes) > 0, Origin: s.First, Made: time.UnixMilli(s.made()),
					Writers: s.authors(), Written: time.UnixMilli(s.in.Created), IsChange: s.Kind != peerv1.KvChange_KIND_UNSPECIFIED,
				})
			}
			last = s.in.Version - 1
		}
	}
	return all, nil
}
