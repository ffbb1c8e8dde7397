package kv

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// load returns the secret that the call names, with its index.
func load(call *engine.Call, s *secret) (*engine.Index, error) {
	if call.Path == "" {
		return nil, errNoPath
	}
	r, ok, err := call.Tx.Get(call.Path)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, engine.ErrNoSecret
	}
	return &r.Index, s.open(call.Tx, r.Value)
}

func get(_ context.Context, call *engine.Call, in *conclavev1.GetRequest) (*conclavev1.GetResponse, error) {
	out, err := valueOf(call, in)
	if len(out.GetReferences()) == 0 || err != nil {
		return out, err
	}
	if call.ForeignAPI {
		return out, checkResolvable(call, out)
	}
	if sets := reference.Inclusions(out.References); sets != nil {
		call.Warn("the data lacks the variables of these shared sets: %s; 'conclave run' and 'conclave env' add them", namesOf(sets))
	}
	references, _ := reference.Split(out.References)
	if references = slices.DeleteFunc(references, reference.IsInclusion); len(references) > 0 {
		call.Warn("the data lacks these variables, which are references: %s; 'conclave run' and 'conclave env' resolve them", namesOf(references))
	}
	return out, nil
}

func valueOf(call *engine.Call, in *conclavev1.GetRequest) (*conclavev1.GetResponse, error) {
	var s secret
	index, err := load(call, &s)
	if err != nil {
		return nil, err
	}
	if index.Version == 0 {
		return nil, errNoValue
	}
	if in.Stage != "" {
		if in.Version != 0 {
			return nil, fault.New(fault.Invalid, "specify a version or a stage, not both")
		}
		switch in.Stage {
		case stageCurrent:
		case stagePending:
			return getPending(call, index)
		case stagePrevious:
			in = new(conclavev1.GetRequest)
			if in.Version, err = previous(call); err != nil {
				return nil, err
			}
			if in.Version == 0 {
				return nil, fault.New(fault.NotFound, "the secret has only one version, so there is no previous version")
			}
		default:
			return nil, errStage
		}
	}
	if in.Version == 0 || in.Version == index.Version {
		if err := s.newest.readable(index.Version, call.Now); err != nil {
			if index.Purge {
				err = fault.New(fault.NotFound, "the preview has expired or was deleted; to create it, see --preview in 'conclave env set --help'")
			}
			return nil, s.unreadable(err, index.Version, s.newest)
		}
		out, err := newAnswer(&s, index, index.Version, s.newest, s.value)
		if index.Purge {
			markPreview(call, out)
		}
		return out, err
	}
	versions, err := s.versions(index.Version)
	if err != nil {
		return nil, err
	}
	i, err := find(versions, index.Version, in.Version)
	if err != nil {
		return nil, err
	}
	if err := versions[i].readable(in.Version, call.Now); err != nil {
		return nil, s.unreadable(err, in.Version, versions[i])
	}
	r, ok, err := call.Tx.Get(versionPath(call.Path, in.Version))
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, errDamaged
	}
	s.value, s.references = splitOlder(versions[i].kind, r.Value)
	return newAnswer(&s, index, in.Version, versions[i], s.value)
}

// versionIn tells which version an answer of get holds.
func versionIn(answer proto.Message) (version uint32, made uint64) {
	v := answer.(*conclavev1.GetResponse).Version
	return v.Version, uint64(v.Created.Seconds*1e9 + int64(v.Created.Nanos))
}

// position returns the index of version n, or else of the next one that is kept.
func position(versions []version, n uint32) (i int, kept bool) {
	return slices.BinarySearchFunc(versions, n, func(v version, n uint32) int { return cmp.Compare(v.number, n) })
}

// find returns the index of version n.
func find(versions []version, newest, n uint32) (int, error) {
	switch i, kept := position(versions, n); {
	case kept:
		return i, nil
	case n > newest || n == 0:
		return 0, fault.New(fault.NotFound, "there is no version %d; the newest one is %d", n, newest)
	case i == 0:
		return 0, fault.New(fault.NotFound, "version %d is no longer kept; the oldest one is %d", n, versions[0].number)
	default:
		return 0, fault.New(fault.NotFound, "version %d is no longer kept; the nearest ones are %d and %d", n, versions[i-1].number, versions[i].number)
	}
}

func (v version) readable(n uint32, now time.Time) *fault.Error {
	if v.kind == none {
		return fault.New(fault.NotFound, "version %d is destroyed and cannot be recovered", n)
	}
	if v.gone(now) {
		return fault.New(fault.NotFound, "version %d is deleted; undelete it to read it again", n)
	}
	return nil
}

// unreadable tells with the error what is known of the version all the same.
func (s *secret) unreadable(err *fault.Error, n uint32, v version) error {
	custom, damaged := decodeCustom(s.custom)
	if damaged != nil {
		return damaged
	}
	err.Data = append([]byte(`{"data":null,"metadata":`), appendVersion(nil, new(described).set(n, v), custom)...)
	err.Data = append(err.Data, '}')
	return err
}

// answer is everything that a GetResponse points to, in one piece of memory.
type answer struct {
	conclavev1.GetResponse
	value   conclavev1.Value
	binary  conclavev1.Value_Binary
	object  conclavev1.Value_Object
	version described
	meta    metadata
}

func newAnswer(s *secret, index *engine.Index, n uint32, v version, value []byte) (*conclavev1.GetResponse, error) {
	a := new(answer)
	if v.kind == object {
		a.object.Object = value
		a.value.Kind = &a.object
	} else {
		a.binary.Binary = value
		a.value.Kind = &a.binary
	}
	a.Value = &a.value
	a.Version = a.version.set(n, v)
	a.Metadata = a.meta.set(index)
	var err error
	a.References, err = decodeReferences(s.references)
	return &a.GetResponse, cmp.Or(err, a.meta.settings(s))
}

// described is a Version with its times.
type described struct {
	conclavev1.Version
	created, deleted timestamppb.Timestamp
}

func (d *described) set(n uint32, v version) *conclavev1.Version {
	d.Version.Version = n
	d.Destroyed, d.CreatedBy = v.kind == none, v.writer
	d.Created = stamp(&d.created, v.created)
	if v.deleted != 0 {
		d.Deleted = stamp(&d.deleted, v.deleted)
	}
	return &d.Version
}

func stamp(t *timestamppb.Timestamp, milliseconds int64) *timestamppb.Timestamp {
	t.Seconds, t.Nanos = milliseconds/1000, int32(milliseconds%1000)*int32(time.Millisecond)
	return t
}

// metadata is a Metadata with what it points to. It shares the texts of the index.
type metadata struct {
	conclavev1.Metadata
	class   conclavev1.Class
	expires timestamppb.Timestamp
	kept    settings
}

func (m *metadata) set(index *engine.Index) *conclavev1.Metadata {
	if index.Class != 0 {
		m.class = conclavev1.Class(index.Class)
		m.Class = &m.class
	}
	m.Owner, m.Environment = present(&index.Owner), present(&index.Environment)
	m.Sensitivity, m.Description = present(&index.Sensitivity), present(&index.Description)
	if index.Expires != 0 {
		m.expires.Seconds = index.Expires
		m.Expires = &m.expires
	}
	return &m.Metadata
}

// settings adds what stands in the record alone.
func (m *metadata) settings(s *secret) (err error) {
	m.kept = s.settings
	m.MaxVersions, m.DeleteVersionAfterSeconds = present(&m.kept.maxVersions), present(&m.kept.deleteAfter)
	m.CasRequired = present(&m.kept.casRequired)
	m.CustomMetadata, err = decodeCustom(s.custom)
	return err
}

// present returns nil for the zero value, which stands for a field that was never set.
func present[T comparable](v *T) *T {
	var zero T
	if *v == zero {
		return nil
	}
	return v
}

func readMetadata(_ context.Context, call *engine.Call, _ *conclavev1.ReadMetadataRequest) (*conclavev1.ReadMetadataResponse, error) {
	var s secret
	index, err := load(call, &s)
	if err != nil {
		return nil, err
	}
	return s.about(index)
}

func (s *secret) about(index *engine.Index) (*conclavev1.ReadMetadataResponse, error) {
	versions, err := s.versions(index.Version)
	if err != nil {
		return nil, err
	}
	var m metadata
	out := &conclavev1.ReadMetadataResponse{
		Metadata: m.set(index), CurrentVersion: index.Version,
		Created: stamp(new(timestamppb.Timestamp), s.created), Updated: stamp(new(timestamppb.Timestamp), s.updated),
	}
	for _, v := range versions {
		out.Versions = append(out.Versions, new(described).set(v.number, v))
	}
	return out, m.settings(s)
}
