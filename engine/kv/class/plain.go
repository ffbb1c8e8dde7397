package class

import "github.com/conclave-secrets/conclave/internal/cloud/content"

// plain returns a plain string, as imports and AWS clients store it, as raw bytes. It returns any
// other value unchanged.
func (v Value) plain() Value {
	if v.Object {
		if text, ok := content.Unwrap(v.Data); ok {
			return Value{Data: text}
		}
	}
	return v
}

// rewrite applies a change to v.plain(). A plain string stays one, because its readers in other
// stores would otherwise get binary data.
func (v Value) rewrite(change func(Value) (Value, error)) (Value, error) {
	changed, err := change(v.plain())
	if err != nil || changed.Object == v.Object {
		return changed, err
	}
	return v.with(map[string]string{content.Field: string(changed.Data)})
}

// Extends reports whether a value adds fields next to that of an earlier plain string. A class
// would then look at another field, while the string stays in use. It does not compare the strings,
// so that a rejected write cannot confirm a guess.
func Extends(earlier, v Value) bool {
	return earlier.Object && !earlier.plain().Object && v.plain().Object && v.has(content.Field)
}
