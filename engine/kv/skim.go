package kv

import (
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// skim implements engine.Credentials.OpenSkim for markableFields.
func skim(call *engine.Call, earlier bool, test func(text []byte) bool) (s engine.Skim, err error) {
	e, err := open(call)
	if err != nil {
		return s, err
	}
	s.Intact = len(e.versions) == int(e.index.Version) && !slices.ContainsFunc(e.versions, func(v version) bool { return !e.isLive(v) })
	for i, v := range slices.Backward(e.versions) {
		if v.kind == none {
			continue
		}
		if s.Found, err = e.hasText(i, test); s.Found || err != nil || !earlier {
			break
		}
	}
	return s, err
}

func (e *edit) hasText(i int, test func(text []byte) bool) (bool, error) {
	value, stored, err := e.contentAt(i)
	if err != nil {
		return false, err
	}
	references, _, err := loadReferences(stored)
	inText := func(r *conclavev1.Reference) bool {
		return slices.ContainsFunc(reference.InText(r, reference.Credential), test)
	}
	return class.HasText(e.class(), value, test) || slices.ContainsFunc(references, inText), err
}

// writesOf implements engine.Values.Writes. A log that is not stored has only the writers of the
// versions.
func writesOf(call *engine.Call) (w engine.Writes, err error) {
	e, err := open(call)
	if err != nil {
		return w, err
	}
	for i, v := range e.versions {
		w.All, w.Pruned = append(w.All, engine.VersionWrite{VariableWriter: engine.VariableWriter{Name: v.writer}, At: time.UnixMilli(v.created)}), int(v.number) > i+1
	}
	entries, err := withoutChanges(e.changes)
	for _, entry := range entries {
		for _, author := range (step{in: entry}).authors() {
			w.All = append(w.All, engine.VersionWrite{VariableWriter: author, At: time.UnixMilli(entry.Created)})
		}
	}
	return w, err
}

// withoutChanges decodes the entries of a KvChangeLog, except for the field that has most of their
// bytes.
func withoutChanges(log []byte) (entries changeLog, err error) {
	const changesField = 7
	var kept []byte
	for len(log) > 0 {
		_, _, tag := protowire.ConsumeTag(log)
		fields, size := protowire.ConsumeBytes(log[max(tag, 0):])
		if tag < 0 || size < 0 {
			return nil, errDamaged
		}
		for log, kept = log[tag+size:], kept[:0]; len(fields) > 0; fields = fields[size:] {
			var number protowire.Number
			if number, _, size = protowire.ConsumeField(fields); size < 0 {
				return nil, errDamaged
			}
			if number != changesField {
				kept = append(kept, fields[:size]...)
			}
		}
		entry := new(peerv1.KvLogEntry)
		if proto.Unmarshal(kept, entry) != nil {
			return nil, errDamaged
		}
		entries = append(entries, entry)
	}
	return entries, nil
}
