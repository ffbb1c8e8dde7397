package enginetest

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/conclave-secrets/conclave/engine"
)

// CheckPaging wants a list to take after and limit and to answer next_after. They cannot be added
// later: an older server would ignore them.
func CheckPaging(t testing.TB, r *engine.Route) {
	t.Helper()
	for _, name := range []protoreflect.Name{"after", "limit"} {
		if r.Input().ProtoReflect().Descriptor().Fields().ByName(name) == nil {
			t.Errorf("%s %s is a list and takes no %s; see engine.Page", r.Verb, r.Pattern, name)
		}
	}
	answer, err := protoregistry.GlobalTypes.FindMessageByName(r.Answers())
	if err != nil || r.Answers() != "conclave.v1.Json" && answer.Descriptor().Fields().ByName("next_after") == nil {
		t.Errorf("%s %s is a list and answers no next_after; see engine.Page", r.Verb, r.Pattern)
	}
}
