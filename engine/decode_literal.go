package engine

import (
	"bytes"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// setLiteral sets a string, boolean or unsigned field from the plainest form of its value, which
// nearly all inputs use. It reports false for any other form, and leaves that to setConverted.
func setLiteral(m protoreflect.Message, f protoreflect.FieldDescriptor, value []byte) bool {
	v, isZero := literal(f, value)
	if v.IsValid() && (!isZero || f.HasPresence()) { // as in proto.Merge
		m.Set(f, v)
	}
	return v.IsValid()
}

func literal(f protoreflect.FieldDescriptor, value []byte) (v protoreflect.Value, isZero bool) {
	if f.Cardinality() == protoreflect.Repeated {
		return v, false
	}
	text, isQuoted := unescaped(value)
	switch f.Kind() {
	case protoreflect.StringKind:
		if isQuoted {
			return protoreflect.ValueOfString(string(text)), len(text) == 0
		}
	case protoreflect.BoolKind:
		if isTrue := string(text) == "true"; isTrue || string(text) == "false" {
			return protoreflect.ValueOfBool(isTrue), !isTrue
		}
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		n, err := strconv.ParseUint(string(text), 10, 32)
		if err != nil || len(text) > 1 && text[0] == '0' {
			return v, false
		}
		if f.Kind() == protoreflect.Uint32Kind {
			return protoreflect.ValueOfUint32(uint32(n)), n == 0
		}
		return protoreflect.ValueOfUint64(n), n == 0
	}
	return v, false
}

// unescaped returns the content of a JSON string without escapes, and otherwise the value itself.
func unescaped(value []byte) (text []byte, isQuoted bool) {
	text, opens := bytes.CutPrefix(value, []byte(`"`))
	text, closes := bytes.CutSuffix(text, []byte(`"`))
	needsEscape := func(r rune) bool { return r < ' ' || r == '"' || r == '\\' || r == utf8.RuneError }
	if !opens || !closes || bytes.ContainsFunc(text, needsEscape) {
		return value, false
	}
	return text, true
}
