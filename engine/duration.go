package engine

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// durations matches the names of numbers that are seconds. New ones end with "_seconds"; the others
// are Vault's, or released.
var durations = lazyregexp.New(`(^|_)(seconds|ttl|period|interval|duration|leeway|increment|age|lifetime|window|buffer|connection_timeout|request_timeout)$`)

func isDuration(f protoreflect.FieldDescriptor) bool {
	return isInteger(f) && durations.MatchString(string(f.Name()))
}

func isInteger(f protoreflect.FieldDescriptor) bool {
	switch f.Kind() {
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return true
	}
	return false
}
