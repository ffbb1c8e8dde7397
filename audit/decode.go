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
	}
	if err := json.Unmarshal(line, &m); err != nil {
		return nil, fmt.Errorf("not a record: %w", err)
	}
	kind := slices.Index(kinds[:], m.Kind)
	if kind <= 0 {
		return nil, errors.New("not a record of a known kind")
	}
	for i := range m.Hashed {
		f := &m.Hashed[i]
		digest, prefixed := strings.CutPrefix(f.Value, hashPrefix)
		hash, err := hex.DecodeString(digest)
		if !prefixed || err != nil {
			return nil, errors.New("not a record: a keyed hash is malformed")
		}
		f.Value, f.Hash = "", hash
	}
	return &Record{
		Time: m.Time, Kind: Kind(kind), ID: m.ID, Edge: m.Edge, Remote: m.Remote, Namespace: m.Namespace, Verb: m.Verb, Path: m.Path,
		Identity: Identity{Kind: m.IdentityKind, Name: m.IdentityName, ID: m.IdentityID},
		Decision: m.Decision, Error: m.Error, Duration: time.Duration(m.DurationUS) * time.Microsecond, Revision: m.Revision,
		Fields: append([]Field(m.Fields), m.Hashed...),
	}, nil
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
