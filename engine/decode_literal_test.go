package engine

import (
	"encoding/json"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// A literal must give a field the same value as the general conversion, also in a message that has
// one already.
func TestLiteralsEqualTheGeneralConversion(t *testing.T) {
	t.Parallel()
	values := []string{
		`""`, `"a"`, `" a "`, `"é"`, `"a\nb"`, `"\ud800"`, "\"\xff\"", "\"\t\"", `"`, `"a"b"`, `true`, `false`, `"true"`, `"false"`, `null`,
		`0`, `"0"`, `7`, `"7"`, `007`, `"007"`, `+7`, `-7`, `7.0`, `1e3`, `1_000`, `4294967295`, `4294967296`, `"1h"`, `[7]`, `{}`,
	}
	taken := 0
	for _, m := range []proto.Message{
		new(conclavev1.ProgramReport), new(conclavev1.AppRole), new(conclavev1.CreateTokenRequest), new(conclavev1.Value),
		&conclavev1.ProgramReport{Takes: "x", Attempt: 1, Round: 1, Declared: true, Risk: new("x"), Temporary: new(true)},
	} {
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			for _, value := range values {
				f, got, want := fields.Get(i), proto.Clone(m), proto.Clone(m)
				if !setLiteral(got.ProtoReflect(), f, []byte(value)) {
					continue
				}
				taken++
				if err := setConverted(want, f, json.RawMessage(value), new(expansion)); err != nil || !proto.Equal(got, want) {
					t.Errorf("%s = %s: got %v, want %v, %v", f.FullName(), value, got, want, err)
				}
			}
		}
	}
	if taken == 0 {
		t.Error("no value is a literal")
	}
}
