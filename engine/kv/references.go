package kv

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// The references of a version are stored beside its value, as a GetResponse with no other field.
// See docs/internals/design/secrets.md#variables.

// maxReferences bounds their encoded size.
const maxReferences = 128 << 10

func loadReferences(b []byte) (references []*conclavev1.Reference, files []string, err error) {
	all, err := decodeReferences(b)
	references, files = reference.Split(all)
	return references, files, err
}

// decodeReferences includes the marks of files.
func decodeReferences(b []byte) ([]*conclavev1.Reference, error) {
	if len(b) == 0 {
		return nil, nil
	}
	stored := new(conclavev1.GetResponse)
	if proto.Unmarshal(b, stored) != nil {
		return nil, errDamaged
	}
	return stored.References, nil
}

// joinOlder returns the record of an older version. No JSON object begins with a zero byte.
func joinOlder(value, references []byte) []byte {
	if len(references) == 0 {
		return value
	}
	return append(protowire.AppendBytes([]byte{0}, references), value...)
}

func splitOlder(k kind, record []byte) (value, references []byte) {
	if k == object && len(record) > 0 && record[0] == 0 {
		if references, n := protowire.ConsumeBytes(record[1:]); n > 0 {
			return record[1+n:], references
		}
	}
	return record, nil
}

func namesOf(references []*conclavev1.Reference) string {
	names := make([]string, len(references))
	for i, r := range references {
		names[i] = r.Name
	}
	return strings.Join(names, ", ")
}

const useResolver = "use 'conclave run', the agent or the Go SDK"

// checkResolvable rejects the read of a version that core cannot complete for a Vault client. A
// client that writes back a variable that a preview inherits, or a reference that was removed
// since, would store a copy.
func checkResolvable(call *engine.Call, out *conclavev1.GetResponse) error {
	if out.PreviewOf != nil {
		return fault.New(fault.Precondition, "a preview inherits variables, which this API cannot deliver; %s", useResolver)
	}
	if err := checkNoSets(out); err != nil && !call.VaultAPI {
		return err
	}
	var s secret
	if index, err := load(call, &s); err != nil || index.Version == out.Version.Version {
		return err
	}
	current, _, err := loadReferences(s.references)
	remains := map[string]bool{}
	for _, r := range current {
		remains[r.Name] = true
	}
	references, _ := reference.Split(out.References)
	if removed := slices.DeleteFunc(references, func(r *conclavev1.Reference) bool { return remains[r.Name] }); len(removed) > 0 && err == nil {
		return fault.New(fault.Precondition, "version %d has references that were removed since: %s; to restore them, see 'conclave env rollback --help'", out.Version.Version, namesOf(removed))
	}
	return err
}

func checkNoSets(out *conclavev1.GetResponse) error {
	if sets := reference.Inclusions(out.References); sets != nil {
		return fault.New(fault.Precondition, "these variables include the shared set %s, which this request cannot deliver; %s", namesOf(sets), useResolver)
	}
	return nil
}

// literalValue returns a version for the AWS API. Its clients cache a value by the version's ID,
// which stays the same when a target changes, so that API resolves nothing.
func literalValue(call *engine.Call, n uint32) (*conclavev1.Value, error) {
	out, err := valueOf(call, &conclavev1.GetRequest{Version: n})
	if references, _ := reference.Split(out.GetReferences()); len(references) > 0 || out.GetPreviewOf() != "" {
		return nil, fault.New(fault.Precondition, "these variables have references or inherited values, which this API cannot deliver; %s", useResolver)
	}
	return out.GetValue(), err
}

func putReferences(call *engine.Call, in *conclavev1.PutRequest, references []*conclavev1.Reference) (*conclavev1.PutResponse, error) {
	b, err := proto.Marshal(&conclavev1.GetResponse{References: references})
	if err != nil || len(b) > maxReferences {
		return nil, fault.New(fault.Invalid, "the references of a secret must be at most %d KiB of UTF-8", maxReferences>>10)
	}
	return putWith(call, in, &b)
}

// referencesFor returns the references of the next version. Every write of a version passes here.
func (e *edit) referencesFor(v version, value []byte) ([]byte, error) {
	next := e.references
	if e.nextReferences != nil {
		next = *e.nextReferences
	}
	if len(next)+len(e.references) == 0 {
		return nil, nil
	}
	references, files, err := loadReferences(next)
	if err != nil {
		return nil, err
	}
	rules := e.call.Options.References
	if err := rules.Admit(e.call, references); err != nil {
		return nil, err
	}
	if len(next) > 0 {
		if err := checkFields(v.kind, value, references, files); err != nil {
			return nil, err
		}
	}
	if !bytes.Equal(next, e.references) {
		err = rules.Release(e.call, references)
	}
	return next, err
}

func errIsReference(name string) error {
	return fault.New(fault.Invalid, "%s is a reference; to change it, see 'conclave env --help'", name)
}

// checkFields keeps a value from freezing a reference, or from dropping a target or a file.
func checkFields(k kind, value []byte, references []*conclavev1.Reference, files []string) error {
	if k != object {
		return fault.New(fault.Invalid, "a secret with references or files must be a JSON object; to remove them, see 'conclave env unset --help'")
	}
	isReference, fields := map[string]bool{}, map[string]bool{}
	for _, r := range references {
		isReference[strings.ToUpper(r.Name)] = true
	}
	for f := range jsonobject.Fields(value) {
		if fields[f.Name()] = true; isReference[strings.ToUpper(f.Name())] {
			return errIsReference(f.Name())
		}
	}
	isFile := map[string]bool{}
	for _, name := range files {
		if isFile[name] = true; !fields[name] && !isReference[strings.ToUpper(name)] {
			return fault.New(fault.Invalid, "%s is a file; to remove it, see 'conclave env unset --help'", name)
		}
	}
	includesSets := reference.Inclusions(references) != nil // the variables route checks the names in those
	for _, r := range references {
		for _, p := range r.Parts {
			switch {
			case p.Path == "" && isFile[p.Field]:
				return fault.New(fault.Invalid, "%s refers to %s, which is a file, so its path is known only when a program starts; use %[2]s in the program instead", r.Name, p.Field)
			case p.Path != "" || p.Field == "" || fields[p.Field]:
			case isReference[strings.ToUpper(p.Field)]:
				return fault.New(fault.Invalid, "%s refers to %s, which is a reference too; refer to its target instead", r.Name, p.Field)
			case !includesSets:
				return fault.New(fault.Invalid, "%s refers to %s, which would not exist; set or unset them together", r.Name, p.Field)
			}
		}
	}
	return nil
}

// checkPatch rejects the removal of a reference, which would succeed without effect.
func (e *edit) checkPatch(patch []byte) error {
	references, _, err := loadReferences(e.references)
	for _, r := range references {
		if jsonobject.Get(patch, r.Name) != nil {
			return errIsReference(r.Name)
		}
	}
	return err
}

// destroy is drop for a version that can be the newest.
func (e *edit) destroy(i int) error {
	had := len(e.references) > 0
	if e.drop(i); !had || len(e.references) > 0 {
		return nil
	}
	return e.call.Options.References.Release(e.call, nil)
}

func admitSaved(call *engine.Call, saved *engine.Record) error {
	var s secret
	if s.open(call.Tx, saved.Value) != nil || len(s.references) == 0 { // the restore reports damage
		return nil
	}
	references, _, err := loadReferences(s.references)
	return cmp.Or(err, call.Options.References.Admit(call, references))
}

func describeVariables(call *engine.Call) (all []*conclavev1.VariableInfo, err error) {
	e, err := traced(call)
	if err != nil || len(e.versions) == 0 {
		return nil, err
	}
	last := len(e.versions) - 1
	if err := e.newest.readable(e.index.Version, call.Now); err != nil {
		return nil, err
	}
	value, err := e.valueAt(last)
	if err != nil || !value.Object {
		return nil, cmp.Or[error](err, fault.New(fault.Precondition, "the secret is raw bytes, and has no variables"))
	}
	members := value.AppendMembers(nil)
	times, err := e.storedSince(value)
	if err != nil {
		return nil, err
	}
	for f := range jsonobject.Fields(value.Data) {
		v := &conclavev1.VariableInfo{Name: f.Name()}
		if i := len(all); !members[i].IsNeverSecret() {
			v.Changed = stamp(new(timestamppb.Timestamp), times[i])
		}
		all = append(all, v)
	}
	references, files, err := loadReferences(e.references)
	for _, r := range references {
		v := &conclavev1.VariableInfo{Name: r.Name, Reference: true}
		if roles := reference.Roles(r); roles != nil {
			v.From = new(strings.Join(roles, ", "))
		}
		if reference.IsInclusion(r) {
			v.Inclusion = new(true)
		}
		all = append(all, v)
	}
	for _, v := range all {
		if slices.Contains(files, v.Name) {
			v.File = new(true)
		}
	}
	slices.SortFunc(all, func(a, b *conclavev1.VariableInfo) int { return strings.Compare(a.Name, b.Name) })
	return all, cmp.Or(err, e.addAnnotations(all))
}
