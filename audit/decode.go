package audit

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Parse reads a line of a log, as a Log has written it. It does not look at the line's place in the
// log; Verify does.
func Parse(line []byte) (*Record, error) {
	if r := new(Record); scanRecord(strings.TrimSuffix(string(line), "\n"), r) {
		return r, nil
	}
	return unmarshalRecord(line)
}

// unmarshalRecord reads any spelling of a record.
func unmarshalRecord(line []byte) (*Record, error) {
	var m struct {
		Time         time.Time
		Kind         string
		ID           string
		Edge         string
		Remote       string
		Namespace    string
		Verb         string
		Path         string
		IdentityKind string `json:"identity_kind"`
		IdentityName string `json:"identity_name"`
		IdentityID   string `json:"identity_id"`
		Decision     string
		Error        string
		DurationUS   int64 `json:"duration_us"`
		Revision     string
		Fields       members
		Hashed       members

		Mount, Operation string
		MountType        string `json:"mount_type"`
		Requested        string
		RequestedVerb    string `json:"requested_verb"`
		WrapTTL          int64  `json:"wrap_ttl_s"`
		Sudo             bool
		Policies         []string
		IdentityPolicies []string          `json:"identity_policies"`
		Entity           string            `json:"entity_id"`
		CallerNamespace  string            `json:"identity_namespace"`
		Metadata         map[string]string `json:"identity_metadata"`
		RequestFields    members           `json:"request_fields"`
		RequestHashed    members           `json:"request_hashed"`
	}
	if err := json.Unmarshal(line, &m); err != nil {
		return nil, fmt.Errorf("not a record: %w", err)
	}
	kind := slices.Index(kinds[:], m.Kind)
	if kind <= 0 {
		return nil, errors.New("not a record of a known kind")
	}
	if !unhex(m.Hashed) || !unhex(m.RequestHashed) {
		return nil, errors.New("not a record: a keyed hash is malformed")
	}
	return &Record{
		Time: m.Time, Kind: Kind(kind), ID: m.ID, Edge: m.Edge, Remote: m.Remote, Namespace: m.Namespace, Verb: m.Verb, Path: m.Path,
		Identity: Identity{Kind: m.IdentityKind, Name: m.IdentityName, ID: m.IdentityID},
		Decision: m.Decision, Error: m.Error, Duration: time.Duration(m.DurationUS) * time.Microsecond, Revision: m.Revision,
		Fields: append([]Field(m.Fields), m.Hashed...), Input: append([]Field(m.RequestFields), m.RequestHashed...),
		Mount: m.Mount, MountType: m.MountType, Operation: m.Operation, Sudo: m.Sudo, Policies: m.Policies, IdentityPolicies: m.IdentityPolicies,
		Entity: m.Entity, CallerNamespace: m.CallerNamespace, Metadata: m.Metadata,
		Requested: m.Requested, RequestedVerb: m.RequestedVerb, WrapTTL: time.Duration(m.WrapTTL) * time.Second,
	}, nil
}

// unhex turns the values of fields into hashes, and reports whether all of them are.
func unhex(fields []Field) bool {
	for i := range fields {
		f := &fields[i]
		digest, prefixed := strings.CutPrefix(f.Value, hashPrefix)
		hash, err := hex.DecodeString(digest)
		if !prefixed || err != nil {
			return false
		}
		f.Value, f.Hash = "", hash
	}
	return true
}

// members is a JSON object of strings in its written order.
type members []Field

func (m *members) UnmarshalJSON(object []byte) error {
	in := json.NewDecoder(bytes.NewReader(object))
	if t, err := in.Token(); err != nil || t != json.Delim('{') {
		return errors.New("fields must be an object")
	}
	for in.More() {
		name, err := in.Token()
		if err != nil {
			return err
		}
		value, err := in.Token()
		if err != nil {
			return err
		}
		text, ok := value.(string)
		if !ok {
			return errors.New("a field is not a string")
		}
		*m = append(*m, Field{Name: name.(string), Value: text})
	}
	return nil
}
