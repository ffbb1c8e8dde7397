package kv

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault's form of the messages:
//
//	write data/*      {"data": {"user": "app"}, "options": {"cas": 1}}  ->  {"created_time": "...", "deletion_time": "", "destroyed": false, "version": 2, ...}
//	read data/*       {"version": 1}                                    ->  {"data": {"user": "app"}, "metadata": {"version": 1, ...}}
//	write metadata/*  {"max_versions": 5, "custom_metadata": {"team": "a"}}
//
// Reads are what most calls are, so their answers are put together without a detour: the value goes
// out as the bytes that came in.
var (
	putShape      = engine.Shape{Decode: decodePut, Encode: encodePut, Input: putSchema, Response: versionSchema, Example: `{"data": {"user": "app"}, "options": {"cas": 0}}`}
	patchShape    = engine.Shape{Decode: decodePatch, Input: putSchema, Example: `{"data": {"user": "app", "removed": null}, "options": {"cas": 1}}`}
	getShape      = engine.Shape{Encode: encodeGet, Response: getSchema}
	newestShape   = engine.Shape{Decode: decodeVersions, Input: newestSchema}
	versionsShape = engine.Shape{Decode: decodeNamed, Input: namedSchema, Example: `{"versions": [1, 2]}`}
	describeShape = engine.Shape{Response: metadataSchema, Encode: func(m proto.Message) ([]byte, error) {
		return json.Marshal(formOf(m.(*conclavev1.ReadMetadataResponse)))
	}}
	configShape = engine.Shape{Encode: encodeConfig, Response: configSchema}
)

const metadataExample = `{"max_versions": 5, "cas_required": true, "delete_version_after": "720h", "custom_metadata": {"team": "shop"}}`

// written is the input of a write.
type written struct {
	Data    single `json:"data"`
	Options single `json:"options"`
}

// single is a value that may be given once. Writes are too frequent for engine.Object.
type single []byte

var errTwice = fault.New(fault.Invalid, "data or options is given twice")

// UnmarshalJSON implements json.Unmarshaler.
func (s *single) UnmarshalJSON(text []byte) error {
	if *s != nil {
		return errTwice
	}
	*s = bytes.Clone(text)
	return nil
}

// cas is the version that must be current. An empty one is 0, as in Vault: a variable that was not
// set must not turn the check off.
func (w *written) cas() (cas *uint32, err error) {
	options, err := engine.Pairs("options", []byte(w.Options))
	for name, value := range options {
		if !strings.EqualFold(name, "cas") {
			continue
		}
		in := new(conclavev1.PutRequest)
		if cas != nil || engine.Fill(in, map[string]json.RawMessage{"check_and_set": value}) != nil {
			return nil, fault.New(fault.Invalid, "options.cas must be the current version number")
		}
		cas = in.CheckAndSet
	}
	return cas, err
}

func decodeWritten(text []byte) (w written, cas *uint32, err error) {
	if err = json.Unmarshal(text, &w); errors.Is(err, errTwice) {
		return w, nil, err
	}
	if err != nil || len(w.Data) == 0 || w.Data[0] != '{' {
		return w, nil, fault.New(fault.Invalid, `no data provided: the input must be a JSON object like {"data": {"name": "value"}, "options": {"cas": 0}}`)
	}
	cas, err = w.cas()
	return w, cas, err
}

func decodePut(text []byte) (proto.Message, error) {
	w, cas, err := decodeWritten(text)
	return &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: w.Data}}, CheckAndSet: cas}, err
}

func decodePatch(text []byte) (proto.Message, error) {
	w, cas, err := decodeWritten(text)
	return &conclavev1.PatchRequest{MergePatch: w.Data, CheckAndSet: cas}, err
}

func decodeVersions(text []byte) (proto.Message, error) {
	in := &conclavev1.VersionsRequest{IgnoreMissing: true}
	given, err := engine.Object(text)
	if err != nil {
		return nil, err
	}
	return in, engine.Fill(in, given)
}

// decodeNamed is for calls that are about the versions that they name. Who names none must not lose
// the newest.
func decodeNamed(text []byte) (proto.Message, error) {
	in, err := decodeVersions(text)
	if err == nil && len(in.(*conclavev1.VersionsRequest).Versions) == 0 {
		err = fault.New(fault.Invalid, `no version number provided: the input must be a JSON object like {"versions": [1, 2]}`)
	}
	return in, err
}

// decodeMetadata reads what replaces custom metadata as a whole, or with merge what changes it
// field by field.
func decodeMetadata(merge bool) func(text []byte) (proto.Message, error) {
	return func(text []byte) (proto.Message, error) {
		in := &conclavev1.WriteMetadataRequest{Metadata: new(conclavev1.Metadata)}
		given, err := engine.Object(text)
		if err != nil {
			return nil, err
		}
		delete(given, "path") // some clients repeat the parts of the URL in the body
		delete(given, "mount_point")
		if custom, ok := given["custom_metadata"]; ok {
			fields, err := engine.Texts("custom_metadata", custom)
			if err != nil {
				return nil, err
			}
			in.Metadata.CustomMetadata = &conclavev1.CustomMetadata{Fields: fields, Merge: merge && fields != nil}
			delete(given, "custom_metadata")
		}
		for name, value := range given {
			given[name] = plain(name, value)
		}
		return in, engine.Fill(in.Metadata, given)
	}
}

// plain gives a field its form in the contract. Null and "" take back what was set.
func plain(name string, value json.RawMessage) json.RawMessage {
	var text string
	switch {
	case string(value) != "null" && string(value) != `""`:
		if name == "class" && json.Unmarshal(value, &text) == nil {
			value, _ = json.Marshal("CLASS_" + strings.ToUpper(strings.ReplaceAll(text, "-", "_"))) // text always encodes
		}
		return value
	case name == "cas_required":
		return json.RawMessage("false")
	case name == "max_versions" || name == "delete_version_after":
		return json.RawMessage("0")
	case name == "class":
		return json.RawMessage(`"CLASS_UNSPECIFIED"`)
	case name == "expires":
		return json.RawMessage(`"1970-01-01T00:00:00Z"`)
	}
	return json.RawMessage(`""`)
}

// fields are what callers give of an input, by Vault's names. The metadata that can come with a
// value is a field of ours.
func fields(input proto.Message) map[string]any {
	written := func(data any, cas *uint32) map[string]any {
		all := map[string]any{"data": data}
		if cas != nil {
			all["options"] = map[string]any{"cas": *cas}
		}
		return all
	}
	switch in := input.(type) {
	case *conclavev1.PutRequest:
		data := in.Value.GetObject()
		if _, binary := in.Value.GetKind().(*conclavev1.Value_Binary); binary {
			data = in.Value.GetBinary()
		}
		all := written(string(data), in.CheckAndSet)
		if in.Metadata != nil {
			all["metadata"] = metadataFields(in.Metadata)
		}
		return all
	case *conclavev1.PatchRequest:
		return written(string(in.MergePatch), in.CheckAndSet)
	case *conclavev1.WriteMetadataRequest:
		return metadataFields(in.Metadata)
	case *conclavev1.StagedGetRequest, *conclavev1.StagedPutRequest, *conclavev1.StagedMoveRequest, *conclavev1.StagedMetadataRequest:
		return stagedFields(input)
	case *conclavev1.GetRequest:
		all := engine.Without("mount", "path")(input)
		if in.Stage != "" && in.Stage != stageCurrent { // another version, for rules about these
			all["version"] = in.Stage
		}
		return all
	}
	return engine.Without("mount", "path", "ignore_missing")(input)
}

func metadataFields(m *conclavev1.Metadata) map[string]any {
	all := engine.Fields(m)
	if m.GetCustomMetadata() != nil {
		all["custom_metadata"] = m.CustomMetadata.Fields
	}
	if m.GetClass() != 0 {
		all["class"] = engine.ClassName(*m.Class)
	}
	return all
}

// appendVersion writes what is known of a version.
func appendVersion(b []byte, v *conclavev1.Version, custom *conclavev1.CustomMetadata) []byte {
	b = appendTime(append(b, `{"created_time":"`...), v.Created)
	b = append(b, `","custom_metadata":`...)
	if custom == nil {
		b = append(b, "null"...)
	} else {
		fields, _ := json.Marshal(custom.Fields) // text always encodes
		b = append(b, fields...)
	}
	b = appendTime(append(b, `,"deletion_time":"`...), v.Deleted)
	b = strconv.AppendBool(append(b, `","destroyed":`...), v.Destroyed)
	b = strconv.AppendUint(append(b, `,"version":`...), uint64(v.Version), 10)
	return append(b, '}')
}

func appendTime(b []byte, t *timestamppb.Timestamp) []byte {
	if t == nil {
		return b
	}
	return t.AsTime().AppendFormat(b, time.RFC3339Nano)
}

func encodePut(m proto.Message) ([]byte, error) {
	r := m.(*conclavev1.PutResponse)
	return appendVersion(nil, r.Version, r.CustomMetadata), nil
}

func encodeGet(m proto.Message) ([]byte, error) {
	r := m.(*conclavev1.GetResponse)
	data := r.Value.GetObject()
	if _, binary := r.Value.GetKind().(*conclavev1.Value_Binary); binary {
		data = objectOf(r.Value.GetBinary())
	}
	b := make([]byte, 0, len(data)+256)
	b = append(append(b, `{"data":`...), data...)
	b = appendVersion(append(b, `,"metadata":`...), r.Version, r.Metadata.GetCustomMetadata())
	return append(b, '}'), nil
}

// objectOf makes an object of a secret that is none: {"value": "..."}, or for what is no text
// {"value": "base64...", "encoding": "base64"}.
func objectOf(value []byte) []byte {
	var object []byte
	if utf8.Valid(value) {
		object, _ = json.Marshal(map[string]string{"value": string(value)})
	} else {
		object, _ = json.Marshal(map[string]any{"value": value, "encoding": "base64"})
	}
	return object
}

// metadataForm describes a secret.
type metadataForm struct {
	CASRequired   bool                   `json:"cas_required"`
	Created       string                 `json:"created_time"`
	Current       uint32                 `json:"current_version"`
	Custom        map[string]string      `json:"custom_metadata"`
	DeleteAfter   string                 `json:"delete_version_after"`
	MaxVersions   uint32                 `json:"max_versions"`
	OldestVersion uint32                 `json:"oldest_version"`
	Updated       string                 `json:"updated_time"`
	Versions      map[string]versionForm `json:"versions"`
	// What Vault does not know is there only when it was set.
	Class       string `json:"class,omitempty"`
	Owner       string `json:"owner,omitempty"`
	Environment string `json:"environment,omitempty"`
	Sensitivity string `json:"sensitivity,omitempty"`
	Description string `json:"description,omitempty"`
	Expires     string `json:"expires,omitempty"`
}

type versionForm struct {
	Created  string `json:"created_time"`
	Deletion string `json:"deletion_time"`
	Gone     bool   `json:"destroyed"`
}

func formOf(r *conclavev1.ReadMetadataResponse) *metadataForm {
	m := r.Metadata
	f := &metadataForm{
		CASRequired: m.GetCasRequired(), Created: timeOf(r.Created), Current: r.CurrentVersion, Custom: m.GetCustomMetadata().GetFields(),
		DeleteAfter: span(m.GetDeleteVersionAfterSeconds()), MaxVersions: m.GetMaxVersions(), Updated: timeOf(r.Updated), Versions: map[string]versionForm{},
		Owner: m.GetOwner(), Environment: m.GetEnvironment(), Sensitivity: m.GetSensitivity(), Description: m.GetDescription(), Expires: timeOf(m.GetExpires()),
	}
	if m.GetClass() != 0 {
		f.Class = engine.ClassName(m.GetClass())
	}
	for _, v := range r.Versions {
		f.Versions[strconv.Itoa(int(v.Version))] = versionForm{timeOf(v.Created), timeOf(v.Deleted), v.Destroyed}
	}
	if len(r.Versions) > 0 && r.Versions[0].Version > 1 { // 0 until the first one is gone
		f.OldestVersion = r.Versions[0].Version
	}
	return f
}

func timeOf(t *timestamppb.Timestamp) string { return string(appendTime(nil, t)) }

func span(seconds uint64) string { return (time.Duration(seconds) * time.Second).String() }

func encodeConfig(m proto.Message) ([]byte, error) {
	c := m.(*conclavev1.KvConfig)
	return json.Marshal(map[string]any{
		"cas_required": c.CasRequired, "delete_version_after": span(c.DeleteVersionAfterSeconds), "max_versions": c.MaxVersions,
	})
}
