package variables

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// value is a literal in JSON, or a reference. The zero value is a variable that is not set.
type value struct {
	literal   []byte
	reference *conclavev1.Reference
	// file says that programs receive the path of a file with the value.
	file bool
	// withheld marks a stand-in for a value that a proposer must not learn.
	withheld bool
}

func (v value) comesFrom(kind string) bool {
	return slices.ContainsFunc(v.reference.GetParts(), func(p *conclavev1.ReferencePart) bool { return p.Kind == kind })
}

func (v value) isSet() bool { return v.literal != nil || v.reference != nil }

// text is what a program receives of a literal, so 8080 equals "8080".
func (v value) text() []byte {
	if text, isString := object.Text(v.literal); isString || string(v.literal) == "null" {
		return text
	}
	return v.literal
}

func (v value) equal(other value) bool {
	if v.file != other.file {
		return false
	}
	if v.literal != nil && other.literal != nil {
		return bytes.Equal(v.text(), other.text())
	}
	return v.isSet() == other.isSet() && proto.Equal(v.reference, other.reference)
}

// set has the variables of one version, by name.
type set map[string]value

// read returns a version of a config, or the newest for 0. It is empty before the first write.
func (r *request) read(c config, version uint32) (set, error) {
	if err := r.imply(impact.Reveal, c, engine.Read, "data", &conclavev1.GetRequest{Version: version}); err != nil {
		return nil, err
	}
	return r.load(c, version)
}

// load is read for a caller who is already authorized.
func (r *request) load(c config, version uint32) (set, error) {
	out, err := r.fetch(c.in("data"), &conclavev1.GetRequest{Version: version})
	switch {
	case version == 0 && r.versionOf(c) == 0:
		return set{}, nil
	case err != nil:
		return nil, fault.New(fault.KindOf(err), "%s: %s", c.path(), fault.From(err).Msg)
	}
	stored := out.(*conclavev1.GetResponse)
	if stored.Value.GetObject() == nil {
		return nil, fault.New(fault.Precondition, "%s is raw bytes, and has no variables; move it with 'conclave kv move'", c.path())
	}
	return setOf(stored), nil
}

func setOf(stored *conclavev1.GetResponse) set {
	s := set{}
	for f := range object.Fields(stored.Value.GetObject()) {
		s[f.Name()] = value{literal: f.Value}
	}
	if stored.PreviewOf != nil { // its references only stop a 0.4.0 client
		return s
	}
	for _, x := range stored.References {
		v := s[x.Name]
		if x.File {
			v.file = true
		} else {
			v.reference = x
		}
		s[x.Name] = v
	}
	return s
}

func (r *request) versionOf(c config) uint32 {
	if x := r.tx.View.Index(c.mount.Prefix + c.name()); x != nil {
		return x.Version
	}
	return 0
}

func (s set) names() []string { return slices.Sorted(maps.Keys(s)) }

// split returns the JSON object and the references that KV stores, with the marks of files.
func (s set) split() (literals []byte, references []*conclavev1.Reference) {
	literals = []byte{'{'}
	for _, name := range s.names() {
		if v := s[name]; v.reference != nil {
			references = append(references, v.reference)
		} else {
			literals = fmt.Appendf(literals, "%s:%s,", quote(name), v.literal)
		}
		if s[name].file {
			references = append(references, reference.FileMark(name))
		}
	}
	return append(bytes.TrimSuffix(literals, []byte{','}), '}'), references
}

func quote(text string) []byte {
	quoted, _ := json.Marshal(text) // a string always encodes
	return quoted
}

func compare(before, after set) *conclavev1.VariableChanges {
	changes := new(conclavev1.VariableChanges)
	for _, name := range after.names() {
		if !before[name].isSet() {
			changes.Added = append(changes.Added, name)
		} else if !before[name].equal(after[name]) {
			changes.Changed = append(changes.Changed, name)
		}
	}
	changes.Removed = slices.DeleteFunc(before.names(), func(name string) bool { return after[name].isSet() })
	return changes
}

func namesIn(c *conclavev1.VariableChanges) []string {
	return slices.Concat(c.Added, c.Changed, c.Removed)
}
