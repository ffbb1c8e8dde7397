package kv

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// draftsPath is the record of a secret's drafts. A draft is kept while it has a staging label.
func draftsPath(path string) string { return engine.Private + path + "/drafts" }

func contentOf(v *conclavev1.Value) (kind, []byte) {
	if doc := v.GetObject(); doc != nil {
		return object, doc
	}
	return binary, v.GetBinary()
}

func (e *edit) loadDrafts() (map[string]*conclavev1.Value, error) {
	if len(e.staging) == 0 {
		return nil, nil
	}
	r, ok, err := e.call.Tx.Get(draftsPath(e.call.Path))
	if err != nil || !ok {
		return nil, err
	}
	drafts := new(peerv1.KvDrafts)
	if proto.Unmarshal(r.Value, drafts) != nil {
		return nil, errDamaged
	}
	return drafts.Values, nil
}

// draftOf returns the oldest draft with the same secret part as a value, or nil.
func (e *edit) draftOf(value class.Value) (*conclavev1.StagedVersion, error) {
	drafts, err := e.loadDrafts()
	if err != nil || len(drafts) == 0 {
		return nil, err
	}
	record, err := e.stagingRecord()
	if err != nil {
		return nil, err
	}
	for _, v := range record.Versions {
		kind, data := contentOf(drafts[v.Id])
		if isDraft(v) && class.Same(e.class(), class.Value{Object: kind == object, Data: e.trim(kind, data)}, value) {
			return v, nil
		}
	}
	return nil, nil
}

// saveDrafts keeps the values of the drafts that the secret lists.
func (s *staged) saveDrafts(added map[string]*conclavev1.Value) error {
	stored, err := s.loadDrafts()
	if err != nil {
		return err
	}
	kept := map[string]*conclavev1.Value{}
	for id, value := range stored {
		if v := s.withID(id); v != nil && v.Number == 0 {
			kept[id] = value
		}
	}
	if len(added) == 0 && len(kept) == len(stored) {
		return nil
	}
	if maps.Copy(kept, added); len(kept) == 0 {
		s.call.Tx.Delete(draftsPath(s.call.Path))
		return nil
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(&peerv1.KvDrafts{Values: kept})
	if err != nil {
		return err
	}
	if len(b) > MaxValue {
		return fault.New(fault.OutOfRange, "versions that have never been current are limited to 1 MiB in total; remove their staging labels")
	}
	s.call.Tx.Put(draftsPath(s.call.Path), &engine.Record{Value: b})
	return nil
}

// dropDrafts removes all drafts. The caller saves or deletes the secret.
func (e *edit) dropDrafts() error {
	if len(e.staging) == 0 {
		return nil
	}
	record, err := e.stagingRecord()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(record.Versions, isDraft) {
		e.call.Tx.Delete(draftsPath(e.call.Path))
		record.Versions = slices.DeleteFunc(record.Versions, isDraft)
		e.staging, err = proto.Marshal(record)
	}
	return err
}

func isDraft(v *conclavev1.StagedVersion) bool { return v.Number == 0 }

// getPendingDraft returns the draft with the label AWSPENDING as the stage "pending".
func getPendingDraft(call *engine.Call) (*conclavev1.GetResponse, error) {
	s, err := withStages(open(call))
	if err != nil {
		return nil, err
	}
	draft := s.withLabel(labelPending)
	if draft == nil || !isDraft(draft) {
		return nil, errNoPending
	}
	value, err := s.valueOf(draft)
	if err != nil {
		return nil, err
	}
	kind, data := contentOf(value)
	return newAnswer(&s.secret, &s.index, s.index.Version+1, version{kind: kind, created: draft.Created.AsTime().UnixMilli()}, data)
}
