package testmatch_test

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/types/known/apipb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/conclave-secrets/conclave/internal/testsupport/testmatch"
)

type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestExpect(t *testing.T) {
	t.Parallel()
	response := map[string]any{
		"version": 10.0, "base_version": 1.0, "added": []any{"API_KEY", "PORT"}, "warnings": []any{}, "author": "",
		"variables": []any{map[string]any{"status": "rotation-failed", "leaked": false, "note": "see https://a/b"}},
	}
	message := &apipb.Api{Version: "10", Methods: []*apipb.Method{{Name: "get"}}}
	for _, c := range []struct {
		got    any
		parts  []string
		passes bool
	}{
		{response, []string{"version:10", "base_version:1", "added:[API_KEY PORT]", "warnings:[]", "author:", "status:*"}, true},
		{response, []string{"version:1"}, false},
		{response, []string{"added:[API_KEY"}, false},
		{response, []string{"status:rotation"}, false},
		{response, []string{"status:"}, false},
		{response, []string{"author:*"}, false},
		{response, []string{"revision:10"}, false},
		{message, []string{"version:10", "name:get", "request_streaming:false", "source_context:<nil>"}, true},
		{message, []string{"version:1"}, false},
		{"version:10", []string{"version:1"}, false},

		{response, []string{"API_KEY", "[API_KEY PORT]", "https://a/b"}, true},
		{response, []string{"KEY"}, false},
		{response, []string{"leaked"}, false},
		{response, []string{""}, false},
		{errors.New("denied: 2 secrets"), []string{"denied: 2", "=denied: 2 secrets"}, true},
		{errors.New("denied: 2 secrets"), []string{"=denied"}, false},

		{response, []string{"PORT", "!HOST", "!status:leaked"}, true},
		{response, []string{"PORT", "!KEY"}, false},
		{response, []string{"PORT", "!status:rotation"}, false},
		{response, []string{"!HOST"}, false},
		{response, nil, false},
		{nil, []string{"PORT", "!HOST"}, false},
		{message, []string{"version:10", "!name:get"}, false},
		{wrapperspb.Bytes([]byte("a secret")), []string{"value:*", "!secret"}, false},
	} {
		r := &recorder{TB: t}
		if testmatch.Expect(r, c.got, c.parts...); r.failed == c.passes {
			t.Errorf("%q in %v: passes is %t, want %t", c.parts, c.got, !r.failed, c.passes)
		}
	}
}
