package engine

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// FuzzReport decodes what Decode accepts in the same way, and repeats no value.
func FuzzReport(f *testing.F) {
	routes := []*Route{routeOf[*conclavev1.ReportStepRequest](), routeOf[*conclavev1.ConfirmInstanceRequest]()}
	for _, text := range []string{
		``, `null`, `[{}]`, `{"secret":"a","canary1":"canary1"}`, `{"issued":{"value":"a","later":"canary1"}}`, `{"issued":"value=a"}`,
		`{"secrets":[{"path":"a","later":1},null]}`, `{"program":{"outcome":{"changes":[{"later":[1]}]}}}`, `{"host":"a","host":"b"}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, r := range routes {
			in, ignored, err := r.DecodeReport(text)
			if said := fmt.Sprint(ignored, err); strings.Contains(said, "canary1") {
				t.Errorf("%q: %s", text, said)
			}
			if want, failure := r.Decode(text); failure == nil && !proto.Equal(in, want) {
				t.Errorf("%q is decoded as %v, want %v: %v", text, in, want, err)
			}
		}
	})
}
