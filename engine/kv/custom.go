package kv

import (
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/internal/exposure"

	"google.golang.org/protobuf/encoding/protowire"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Limits of custom metadata.
const (
	MaxCustom     = 64
	MaxCustomName = 128
	MaxCustomText = 512
)

// setCustom changes the custom metadata of a secret. Nil leaves it alone.
func (e *edit) setCustom(m *conclavev1.CustomMetadata) error {
	if m == nil {
		return nil
	}
	before, err := decodeCustom(e.custom)
	if err != nil && m.Merge { // a replacement repairs damaged metadata
		return err
	}
	fields, isAdopted := map[string]string{}, before.GetFields()[exposure.Field] != ""
	for name, text := range before.GetFields() {
		if m.Merge || exposure.IsControl(name, isAdopted) {
			fields[name] = text
		}
	}
	for name, text := range m.Fields {
		if name == "" || engine.CheckLine("the name", name, MaxCustomName) != nil || engine.CheckLine("the text", text, MaxCustomText) != nil {
			return fault.New(fault.Invalid, "custom metadata keys must be 1 to %d bytes, and values a single line of at most %d bytes", MaxCustomName, MaxCustomText)
		}
		fields[name] = text
	}
	maps.DeleteFunc(fields, func(_, text string) bool { return text == "" })
	if len(fields) > MaxCustom {
		return fault.New(fault.Invalid, "a secret can have at most %d custom metadata fields", MaxCustom)
	}
	for _, key := range []string{class.PublicKey, exposure.IssuedBy, exposure.RetiredVersion, exposure.RejectedBy} {
		if fields[key] != e.customField(key) {
			e.call.Audit(key, fields[key])
		}
	}
	e.custom = encodeCustom(fields)
	return nil
}

func mergeCustom(call *engine.Call, fields map[string]string) error {
	e, err := open(call)
	if err != nil {
		return err
	}
	if err := e.setCustom(&conclavev1.CustomMetadata{Fields: fields, Merge: true}); err != nil {
		return err
	}
	e.save()
	return nil
}

func encodeCustom(fields map[string]string) (b []byte) {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		b = protowire.AppendString(b, name)
		b = protowire.AppendString(b, fields[name])
	}
	return b
}

// decodeCustom returns nil when there is none.
func decodeCustom(b []byte) (*conclavev1.CustomMetadata, error) {
	if len(b) == 0 {
		return nil, nil
	}
	m := &conclavev1.CustomMetadata{Fields: map[string]string{}}
	for len(b) > 0 {
		name, n := protowire.ConsumeString(b)
		if n < 0 {
			return nil, errDamaged
		}
		text, k := protowire.ConsumeString(b[n:])
		if k < 0 {
			return nil, errDamaged
		}
		m.Fields[name], b = text, b[n+k:]
	}
	return m, nil
}

func (s *secret) publicFields() class.Public { return class.Public(s.customField(class.PublicKey)) }

// customField reads one key without building the map, because every write needs it.
func (s *secret) customField(key string) string {
	for b := s.custom; len(b) > 0; {
		name, n := protowire.ConsumeBytes(b)
		text, k := protowire.ConsumeBytes(b[max(n, 0):])
		if n < 0 || k < 0 { // decodeCustom reports the damage
			break
		}
		if b = b[n+k:]; string(name) == key {
			return string(text)
		}
	}
	return ""
}
