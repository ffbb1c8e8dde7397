package kv

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The AWS Secrets Manager API names versions by ID and by staging label
// (docs/internals/design/secrets.md#staging-labels). AWSCURRENT is always on the newest KV version.
// A value that has never had that label is a draft, which has no number.
const (
	labelCurrent  = "AWSCURRENT"
	labelPending  = "AWSPENDING"
	labelPrevious = "AWSPREVIOUS"
	maxLabels     = 20
)

var (
	errDeleted  = fault.New(fault.Precondition, "the secret is marked for deletion; restore it first")
	errRotating = fault.New(fault.Precondition, "a rotation is setting a new value of this secret; try again when it has finished")
)

// stagedRoutes have the verbs and paths of other routes, and so need the same permissions. Their
// input types select them.
func stagedRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Read, "data/*", "read a version by ID or staging label", getStaged).
			Revealing(engine.Credential{About: "metadata/", Version: stagedVersionIn}).Affecting(impact.Reveal, "{path}").Disclosing(egress),
		engine.Handle(engine.Write, "data/*", "write a version with staging labels", putStaged).Affecting(impact.Change, "{path}"),
		engine.Handle(engine.Write, "data/*", "move a staging label", moveLabel).Affecting(impact.Change, "{path}"),
		engine.Handle(engine.Read, "metadata/*", "read tags and staging labels", describeStaged).Affecting(impact.Describe, "{path}"),
		engine.Handle(engine.Write, "metadata/*", "update the description and tags", tagStaged).Affecting(impact.Relabel, "{path}"),
		engine.Handle(engine.Delete, "metadata/*", "schedule the permanent deletion of a secret", scheduleDeletion).Affecting(impact.Destroy, "{path}"),
		engine.Handle(engine.Write, "undelete/*", "cancel the deletion of a secret", cancelDeletion).Affecting(impact.Change, "{path}"),
		engine.Handle(engine.Scan, "detailed-metadata/*", "list secrets with tags and staging labels", listStaged).
			Affecting(impact.Describe, "{path}").WithCounterpart("metadata/"),
	}
}

// stagedFields returns the fields of the equivalent KV request, for rules about parameters.
func stagedFields(input proto.Message) map[string]any {
	switch in := input.(type) {
	case *conclavev1.StagedGetRequest:
		stage, ok := map[string]string{"": "", labelCurrent: "", labelPending: stagePending, labelPrevious: stagePrevious}[in.Stage]
		if !ok || in.Stage == "" && in.VersionId != "" {
			return map[string]any{"version": "aws:" + in.Stage + in.VersionId}
		}
		return fields(&conclavev1.GetRequest{Stage: stage})
	case *conclavev1.StagedPutRequest:
		return fields(&conclavev1.PutRequest{Value: in.Value, Metadata: metadataOf(in.Metadata)})
	case *conclavev1.StagedMoveRequest: // it can make an older value the current one
		return map[string]any{"data": "", "version": "aws:" + in.ToVersionId}
	case *conclavev1.StagedMetadataRequest:
		return metadataFields(metadataOf(in))
	}
	return nil
}

// staged is a secret with the IDs and labels of its versions.
type staged struct {
	*edit
	// record has every kept version in order, and then the drafts.
	record *peerv1.KvStaging
	// rotating is the pending value of a rotation, or nil.
	rotating *secret
}

func (e *edit) stagingRecord() (*peerv1.KvStaging, error) {
	record := new(peerv1.KvStaging)
	if proto.Unmarshal(e.staging, record) != nil {
		return nil, errDamaged
	}
	return record, nil
}

// withStages brings the stored labels up to date with the writes of other APIs.
func withStages(e *edit, err error) (*staged, error) {
	if err != nil {
		return nil, err
	}
	s := &staged{edit: e}
	if s.record, err = e.stagingRecord(); err != nil {
		return nil, err
	}
	s.addVersions()
	if s.record.Current != e.index.Version && len(e.versions) > 0 {
		before, err := previous(e.call)
		if err != nil {
			return nil, err
		}
		s.setLabel(labelCurrent, s.numbered(e.index.Version))
		s.setLabel(labelPrevious, s.numbered(before))
	}
	pending := new(secret)
	if there, err := loadPending(e.call, pending); err != nil || !there {
		return s, err
	}
	s.rotating = pending
	s.record.Versions = append(s.record.Versions, s.unnamed(0, pending.newest))
	s.setLabel(labelPending, s.record.Versions[len(s.record.Versions)-1])
	return s, nil
}

// addVersions also forgets the versions that are no longer kept.
func (s *staged) addVersions() {
	stored := map[uint32]*conclavev1.StagedVersion{}
	var all, drafts []*conclavev1.StagedVersion
	for _, v := range s.record.Versions {
		if stored[v.Number] = v; v.Number == 0 {
			drafts = append(drafts, v)
		}
	}
	for i, v := range s.versions {
		if known := stored[s.number(i)]; known != nil {
			all = append(all, known)
		} else {
			all = append(all, s.unnamed(s.number(i), v))
		}
	}
	s.record.Versions = append(all, drafts...)
}

// unnamed derives the ID of a version that another API wrote. Clients cache values by ID, so the ID
// depends on the times too: numbers repeat after a purge or a restore.
func (s *staged) unnamed(n uint32, v version) *conclavev1.StagedVersion {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d", s.created, v.created))
	id := fmt.Sprintf("%x-%x-%x-%x-%012d", sum[:4], sum[4:6], sum[6:8], sum[8:10], n)
	return &conclavev1.StagedVersion{Id: id, Number: n, Created: timestampOf(v.created)}
}

func timestampOf(milliseconds int64) *timestamppb.Timestamp {
	return timestamppb.New(time.UnixMilli(milliseconds))
}

// last returns the last version that matches, or nil. A rollback repeats the ID of a version.
func (s *staged) last(matches func(*conclavev1.StagedVersion) bool) *conclavev1.StagedVersion {
	for _, v := range slices.Backward(s.record.Versions) {
		if matches(v) {
			return v
		}
	}
	return nil
}

func (s *staged) numbered(n uint32) *conclavev1.StagedVersion {
	return s.last(func(v *conclavev1.StagedVersion) bool { return n != 0 && v.Number == n })
}

func (s *staged) withID(id string) *conclavev1.StagedVersion {
	return s.last(func(v *conclavev1.StagedVersion) bool { return v.Id == id })
}

func (s *staged) withLabel(label string) *conclavev1.StagedVersion {
	return s.last(func(v *conclavev1.StagedVersion) bool { return slices.Contains(v.Stages, label) })
}

// setLabel moves a label to a version, or removes it for nil.
func (s *staged) setLabel(label string, to *conclavev1.StagedVersion) {
	if from := s.withLabel(label); from != nil {
		from.Stages = slices.DeleteFunc(from.Stages, func(l string) bool { return l == label })
	}
	if to != nil {
		to.Stages = append(to.Stages, label)
	}
}

// isRotating reports whether a version is the pending value of a rotation.
func (s *staged) isRotating(v *conclavev1.StagedVersion) bool {
	return s.rotating != nil && slices.Contains(v.Stages, labelPending)
}

// valueOf fails for a version that is deleted or destroyed.
func (s *staged) valueOf(v *conclavev1.StagedVersion) (*conclavev1.Value, error) {
	switch {
	case v.Number != 0:
		return versionValue(s.call, v.Number)
	case s.isRotating(v):
		return valueIn(s.rotating.newest.kind == object, s.rotating.value), nil
	}
	if err := s.newest.readable(s.index.Version, s.call.Now); err != nil { // deleting a secret hides its drafts
		return nil, err
	}
	drafts, err := s.loadDrafts()
	if err == nil && drafts[v.Id] == nil {
		err = errDamaged
	}
	return drafts[v.Id], err
}

// save buffers the secret with its labels. Added has the value of a new draft, by ID.
func (s *staged) save(added map[string]*conclavev1.Value) (err error) {
	if s.index.Purge {
		return errPreview
	}
	s.record.Versions = slices.DeleteFunc(s.record.Versions, func(v *conclavev1.StagedVersion) bool {
		return v.Number == 0 && (len(v.Stages) == 0 || s.isRotating(v))
	})
	labels := 0
	for _, v := range s.record.Versions {
		labels += len(v.Stages)
	}
	if labels > maxLabels {
		return fault.New(fault.OutOfRange, "a secret can have at most %d staging labels; remove one first", maxLabels)
	}
	if err := s.saveDrafts(added); err != nil {
		return err
	}
	s.record.Current = s.index.Version
	if s.staging, err = proto.Marshal(s.record); err == nil {
		s.edit.save()
	}
	return err
}
