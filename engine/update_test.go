package engine_test

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// What is not given stays, and what is given empty is emptied.
func TestUpdate(t *testing.T) {
	t.Parallel()
	route := engine.Handle(engine.Write, "x", "", func(context.Context, *engine.Call, *conclavev1.WriteEntityRequest) (*conclavev1.IdentityEmpty, error) {
		return nil, nil
	})
	stored := &conclavev1.WriteEntityRequest{Name: "a", Policies: []string{"p"}, Metadata: map[string]string{"k": "v"}, Disabled: true}
	for _, tt := range []struct {
		input string
		want  *conclavev1.WriteEntityRequest
	}{
		{`{}`, &conclavev1.WriteEntityRequest{Name: "a", Policies: []string{"p"}, Metadata: map[string]string{"k": "v"}, Disabled: true}},
		{`{"policies": "q,r"}`, &conclavev1.WriteEntityRequest{Name: "a", Policies: []string{"q", "r"}, Metadata: map[string]string{"k": "v"}, Disabled: true}},
		{`{"policies": [], "disabled": false}`, &conclavev1.WriteEntityRequest{Name: "a", Metadata: map[string]string{"k": "v"}}},
		{`{"metadata": "l=w", "name": ""}`, &conclavev1.WriteEntityRequest{Metadata: map[string]string{"l": "w"}}},
	} {
		in, err := route.Decode([]byte(tt.input))
		if err != nil {
			t.Fatal(err)
		}
		engine.Update(stored, in)
		if diff := cmp.Diff(tt.want, stored, protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", tt.input, diff)
		}
	}
}
