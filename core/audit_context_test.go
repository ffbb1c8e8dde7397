package core_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

func TestRecordsSayWhatCannotBeLookedUpLater(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	s.JSON(engine.Write, "sys/policies/acl/app", `{"policy": "path \"secret/data/app\" { capabilities = [\"create\", \"update\"] }"}`)
	issued := s.JSON(engine.Write, "auth/token/create", `{"policies": ["app"], "meta": {"team": "billing"}}`)
	app := *s
	app.Operator, app.Bearer = nil, issued["token"].(string)
	for _, path := range []string{"app", "app", "other"} {
		_, _ = app.Do(app.Request(engine.Write, "secret/data/"+path, scenario.Put(path, "value"))) // the records have the outcome
	}
	var got []string
	_, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
		if r.Kind == audit.Response && r.Path == "auth/token/create" && r.Field("issued_accessor") != issued["accessor"] {
			t.Errorf("the record of a new token lacks its accessor: %+v", r)
		}
		if r.Identity.ID != issued["accessor"] {
			return nil
		}
		got = append(got, r.Kind.String()+" "+r.Operation+" "+r.Decision)
		if r.Mount != "secret/" || r.MountType != "kv" || !slices.Contains(r.Policies, "app") || r.Metadata["team"] != "billing" {
			t.Errorf("incomplete record: %+v", r)
		}
		if r.Kind == audit.Response && !slices.ContainsFunc(r.Input, func(f audit.Field) bool { return f.Hash != nil }) {
			t.Errorf("the response does not repeat the input: %+v", r)
		}
		return nil
	})
	want := []string{
		"request create allowed", "response create allowed", "request update allowed", "response update allowed", "request create denied", "response create denied",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
