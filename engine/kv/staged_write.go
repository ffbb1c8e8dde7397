package kv

import (
	"context"
	"maps"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// beginStaged opens a secret that is not scheduled for deletion.
func beginStaged(call *engine.Call, begin func(*engine.Call) (*edit, error), arnSuffix *string) (*staged, error) {
	s, err := withStages(begin(call))
	if err == nil {
		err = s.checkSuffix(arnSuffix)
	}
	if err == nil && s.purgeAt != 0 {
		err = errDeleted
	}
	return s, err
}

// putStaged rejects a repeated version ID without comparing the values, because the caller may lack
// the permission to read.
func putStaged(_ context.Context, call *engine.Call, in *conclavev1.StagedPutRequest) (*conclavev1.StagedVersion, error) {
	s, err := beginStaged(call, beginAny, in.ArnSuffix)
	switch {
	case err != nil:
		return nil, err
	case s.isNew && !in.Create:
		return nil, engine.ErrNoSecret
	case !s.isNew && in.Create:
		return nil, fault.New(fault.AlreadyExists, "the secret already exists")
	case s.withID(in.VersionId) != nil:
		return nil, fault.New(fault.AlreadyExists, "a version with this ID already exists; use a new ClientRequestToken for a new value")
	case s.rotating != nil && slices.Contains(in.Stages, labelPending):
		return nil, errRotating
	}
	if err := s.setMetadata(in.Metadata); err != nil {
		return nil, err
	}
	if in.Create {
		s.record.Naming = in.Naming
	}
	if in.Create && in.Value == nil {
		return &conclavev1.StagedVersion{Naming: s.record.Naming}, s.save(nil)
	}
	v := &conclavev1.StagedVersion{Id: in.VersionId, Created: timestampOf(call.Now.UnixMilli())}
	var draft map[string]*conclavev1.Value
	if len(in.Stages) == 0 || slices.Contains(in.Stages, labelCurrent) || len(s.versions) == 0 {
		err = s.addCurrent(v, in.Value)
	} else {
		draft, err = map[string]*conclavev1.Value{v.Id: in.Value}, s.addDraft(v, in.Value)
	}
	if err != nil {
		return nil, err
	}
	for _, label := range in.Stages {
		s.setLabel(label, v)
	}
	err = s.save(draft)
	v.Naming = s.record.Naming // not stored with each version
	return v, err
}

// accept checks a value as a write without check-and-set does.
func (e *edit) accept(value *conclavev1.Value) (kind, []byte, error) {
	kind, data, err := checkValue(value)
	if err == nil && !e.isNew && e.compare(nil) != nil {
		err = fault.New(fault.Precondition, "the secret requires check-and-set, which this API lacks; write it with 'conclave kv put'")
	}
	if err != nil {
		return none, nil, err
	}
	data = e.trim(kind, data)
	return kind, data, e.classify(kind, data, false)
}

func (s *staged) addDraft(v *conclavev1.StagedVersion, value *conclavev1.Value) error {
	trial := *s.edit // the secret keeps the expiry of its current value
	_, _, err := trial.accept(value)
	s.record.Versions = append(s.record.Versions, v)
	return err
}

// addCurrent adds a KV version, and moves AWSPREVIOUS to the one before.
func (s *staged) addCurrent(v *conclavev1.StagedVersion, value *conclavev1.Value) error {
	kind, data, err := s.accept(value)
	if err != nil {
		return err
	}
	if err := s.add(kind, data); err != nil {
		return err
	}
	v.Number, s.record.Versions = s.index.Version, append(s.record.Versions, v)
	s.setLabel(labelPrevious, s.withLabel(labelCurrent))
	s.setLabel(labelCurrent, v)
	return nil
}

func moveLabel(_ context.Context, call *engine.Call, in *conclavev1.StagedMoveRequest) (*conclavev1.StagedSecret, error) {
	s, err := beginStaged(call, begin, in.ArnSuffix)
	if err != nil {
		return nil, err
	}
	from, to := s.withLabel(in.Stage), s.withID(in.ToVersionId)
	if !slices.Contains(s.visible(), from) { // the caller cannot know its ID
		from = nil
	}
	switch {
	case to == nil && in.ToVersionId != "":
		return nil, fault.New(fault.NotFound, "the secret has no version with the ID in MoveToVersionId")
	case to != nil && to == from: // a repeated request
		return &conclavev1.StagedSecret{Naming: s.record.Naming}, nil
	case from.GetId() != in.FromVersionId:
		return nil, fault.New(fault.Invalid, "RemoveFromVersionId must name the version that has the staging label; describe the secret and try again")
	case to == nil && in.Stage == labelCurrent:
		return nil, fault.New(fault.Invalid, "%s can be moved to another version, but not removed", labelCurrent)
	case s.rotating != nil && (in.Stage == labelPending || to != nil && s.isRotating(to)):
		return nil, errRotating
	case in.Stage == labelCurrent:
		if err := s.makeCurrent(to); err != nil {
			return nil, err
		}
	default:
		s.setLabel(in.Stage, to)
	}
	return &conclavev1.StagedSecret{Naming: s.record.Naming}, s.save(nil)
}

// makeCurrent copies a draft or an older version to a new KV version, which takes its ID and
// labels.
func (s *staged) makeCurrent(v *conclavev1.StagedVersion) error {
	value, err := s.valueOf(v)
	if err != nil {
		return err
	}
	next := &conclavev1.StagedVersion{Id: v.Id, Stages: v.Stages, Created: timestampOf(s.call.Now.UnixMilli())}
	v.Stages = nil
	return s.addCurrent(next, value)
}

func tagStaged(_ context.Context, call *engine.Call, in *conclavev1.StagedMetadataRequest) (*conclavev1.StagedSecret, error) {
	s, err := beginStaged(call, begin, in.ArnSuffix)
	if err != nil {
		return nil, err
	}
	if err := s.setMetadata(in); err != nil {
		return nil, err
	}
	return &conclavev1.StagedSecret{Naming: s.record.Naming}, s.save(nil)
}

// metadataOf returns the KV form of a change, in which an empty value removes a key.
func metadataOf(in *conclavev1.StagedMetadataRequest) *conclavev1.Metadata {
	if in == nil {
		return nil
	}
	m, changed := new(conclavev1.Metadata), map[string]string{}
	if in.Description != nil {
		m.Description = new(oneLine(*in.Description))
	}
	for _, key := range in.RemoveTags {
		changed[key] = ""
	}
	if maps.Copy(changed, in.Tags); len(changed) > 0 {
		m.CustomMetadata = &conclavev1.CustomMetadata{Fields: changed, Merge: true}
	}
	return m
}

func (s *staged) setMetadata(in *conclavev1.StagedMetadataRequest) error {
	tags, err := s.tags()
	if err == nil && in != nil && in.Description != nil {
		err = s.keepDescription(*in.Description)
	}
	if err != nil {
		return err
	}
	for _, key := range in.GetRemoveTags() {
		delete(tags, key)
	}
	if maps.Copy(tags, in.GetTags()); len(in.GetTags()) > 0 && len(tags) > MaxCustom {
		return fault.New(fault.Invalid, "a secret can have at most %d tags", MaxCustom)
	}
	maps.DeleteFunc(tags, func(_, value string) bool { return value != "" })
	s.record.EmptyTags = slices.Sorted(maps.Keys(tags))
	return s.describe(metadataOf(in))
}
