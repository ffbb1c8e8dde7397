package inventory

import (
	"bytes"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A mark applies to a value in two ways: it has the value's digest, or it was set for the whole
// credential when the value was current or already replaced.

func (v *Values) leakOf(version uint32, field string, resolved [][]byte) (LeakStatus, error) {
	switch {
	case v.Mark() == nil:
		return NotLeaked, nil
	case slices.ContainsFunc(resolved, v.mark.Has):
		return Leaked, nil
	case version != v.item.Version:
		return v.leakOfFormer(version, field)
	case v.item.Compromised == nil:
		return NotLeaked, nil
	case field != "":
		return v.leakOfPresentField(field)
	case v.item.partlyReplaced:
		return PartlyLeaked, nil
	}
	return Leaked, nil
}

// leakOfPresentField takes a field of a credential that is marked.
func (v *Values) leakOfPresentField(field string) (LeakStatus, error) {
	item := v.item
	if slices.Contains(item.Leaked, field) {
		return Leaked, nil
	}
	if item.partlyReplaced && len(item.Leaked) > 0 {
		return NotLeaked, nil
	}
	if !item.source.isKV() {
		return Leaked, nil
	}
	fields, err := v.fieldsAt(item.Version, field)
	if err != nil || !hasCredential(fields) {
		return NotLeaked, err
	}
	if v.mark.TracksFields() && v.wasWrittenAfterMark(field) {
		return NotLeaked, nil
	}
	return Leaked, nil // such as an earlier credential that a rollback has restored
}

func (v *Values) leakOfFormer(version uint32, field string) (LeakStatus, error) {
	covered := v.coversFormer(version)
	if covered && field == "" {
		return Leaked, nil
	}
	fields, err := v.fieldsAt(version, field)
	switch {
	case fault.Is(err, fault.NotFound):
		return LeakUnknown, nil
	case err != nil:
		return LeakUnknown, err
	case covered && hasCredential(fields), len(leakedFields(v.mark.record, fields)) > 0:
		return Leaked, nil
	case v.mark.record.Overflow:
		return LeakUnknown, nil
	}
	return NotLeaked, nil
}

// coversFormer is Item.isCoveredBy for an earlier version. The generation of a KV secret is the
// number of a version.
func (v *Values) coversFormer(version uint32) bool {
	r := v.mark.record
	if r.Engine != v.item.engineType() {
		return version == 1
	}
	return bytes.Equal(r.Identity, v.item.Identity) && uint64(version) <= r.Generation
}

// fieldsAt returns the field of a version with a name, or all fields for the empty name.
func (v *Values) fieldsAt(version uint32, name string) (fields []engine.Field, err error) {
	fields, known := v.fields[version]
	if !known {
		if fields, err = v.item.fieldsAt(v.tx, v.now, version); err != nil {
			return nil, err
		}
		v.fields[version] = fields
	}
	if name == "" {
		return fields, nil
	}
	if i := slices.IndexFunc(fields, func(f engine.Field) bool { return f.Name == name }); i >= 0 {
		return fields[i : i+1], nil
	}
	return nil, nil
}

func hasCredential(fields []engine.Field) bool {
	return slices.ContainsFunc(fields, func(f engine.Field) bool { return len(f.Secret) > 0 })
}

// wasWrittenAfterMark reports whether the present credential of a field is known to be newer than
// the mark.
func (v *Values) wasWrittenAfterMark(field string) bool {
	if !v.loadHistory() {
		return false
	}
	origin := v.origins[field]
	if v.item.Class == conclavev1.Class_CLASS_VARIABLES && v.isLaterVersion(origin) {
		return true
	}
	since := origin.FirstWritten
	for _, info := range v.variables {
		isDatedLiteral := info.Changed != nil && !info.Reference
		if info.Name == field && isDatedLiteral {
			since = info.Changed.AsTime()
		}
	}
	return !since.Before(v.Mark().Time.AsTime())
}

// isLaterVersion reports whether a value first appeared after its set of variables was last marked
// as a whole. The time of the mark cannot tell, because the leak of a single value renews it.
func (v *Values) isLaterVersion(origin engine.VariableOrigin) bool {
	if origin.Uncertain || v.mark.record.Overflow {
		return false
	}
	return uint64(origin.FirstVersion) > v.mark.record.Generation
}

// loadHistory reports false if the fields have no history, as in a secret that is deleted or has no
// versions.
func (v *Values) loadHistory() bool {
	if v.origins != nil {
		return true
	}
	stored, call := v.item.source.Values, v.item.source.call(v.tx, v.now, v.item.Name)
	if stored == nil || stored.VariableOrigins == nil {
		return false
	}
	var err error
	if v.variables, err = stored.Variables(call); err != nil {
		return false
	}
	v.origins, err = stored.VariableOrigins(call)
	return err == nil
}

// IsBeingRevoked reports whether the newest version replaces a value of an earlier one that an
// order or a rotation with --compromised has marked. A mark from "env leaked" alone does not apply.
func (v *Values) IsBeingRevoked(version uint32) (bool, error) {
	if v.Mark() == nil || version >= v.item.Version {
		return false, nil
	}
	if v.item.Compromised == nil && v.coversFormer(version) {
		return true, nil
	}
	former, err := v.permanentAt(version)
	if err != nil {
		return false, err
	}
	present, err := v.permanentAt(v.item.Version)
	return slices.ContainsFunc(former, func(value string) bool { return !slices.Contains(present, value) }), err
}

// permanentAt returns the values of a version that are marked permanently.
func (v *Values) permanentAt(version uint32) (values []string, err error) {
	fields, err := v.fieldsAt(version, "")
	if fault.Is(err, fault.NotFound) {
		return nil, nil
	}
	for _, f := range fields {
		for _, value := range f.Secret {
			if v.mark.IsPermanent(value) {
				values = append(values, string(value))
			}
		}
	}
	return values, err
}
