package lint

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/apidoc"
)

// apiFields returns the fields of all messages of the public API.
func apiFields(t *testing.T) (all []protoreflect.FieldDescriptor) {
	t.Helper()
	for m := range protoregistry.GlobalTypes.RangeMessages {
		if d := m.Descriptor(); d.ParentFile().Package() == "conclave.v1" {
			for i := range d.Fields().Len() {
				all = append(all, d.Fields().Get(i))
			}
		}
	}
	if len(all) == 0 {
		t.Fatal("the API has no fields")
	}
	return all
}

// Audit records contain every string that is not sensitive, so a forgotten mark would leak a
// secret.
func TestStringsAreSensitiveOrClear(t *testing.T) {
	t.Parallel()
	isString := func(f protoreflect.FieldDescriptor) bool {
		return f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind
	}
	for _, f := range apiFields(t) {
		sensitive := proto.GetExtension(f.Options(), conclavev1.E_Sensitive).(bool)
		inClear := proto.GetExtension(f.Options(), conclavev1.E_Clear).(bool)
		if (isString(f) || f.IsMap() && (isString(f.MapKey()) || isString(f.MapValue()))) && sensitive == inClear {
			t.Errorf("mark %s with either [(sensitive) = true] or [(clear) = true]", f.FullName())
		}
	}
}

func TestFieldsHaveDescriptions(t *testing.T) {
	t.Parallel()
	for _, f := range apiFields(t) {
		if apidoc.Of(f) == "" {
			t.Errorf("%s has no description; add a comment above it and run make generate", f.FullName())
		}
	}
}
