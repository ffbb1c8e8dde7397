package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func variableSet() *conclavev1.PutRequest {
	return &conclavev1.PutRequest{
		Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"PORT":"3000","password":"first"}`)}},
		Metadata: &conclavev1.Metadata{Class: conclavev1.Class_CLASS_VARIABLES.Enum()},
	}
}

func TestRestoreWaitsForTheFormatOfTheSnapshot(t *testing.T) {
	t.Parallel()
	old, archive := scenario.NewWithSnapshot(t)
	s := scenario.New(t).Unseal()
	s.SetFormat(3)
	if _, err := s.Restore(archive, false, old.Init.Shares...); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "finish the upgrade") {
		t.Errorf("a cluster with older nodes restores a newer snapshot: %v", err)
	}
	if _, err := s.Get("app/db"); !fault.Is(err, fault.NotFound) {
		t.Errorf("the rejected restore has written a secret: %v", err)
	}
}

func TestNoRotatorChangesVariables(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithRotator(t)
	s.Op(engine.Write, "sys/rotation/policies/random", `{"path": "secret/random/*", "max_age": "30d", "rotator": "generate"}`)
	s.Rejects(engine.Write, "sys/rotation/policies/env", `{"class": "variables", "max_age": "30d", "rotator": "generate"}`, "no rotator applies")
	for _, name := range []string{"random/env", "hooked/env"} {
		s.Must(engine.Write, "secret/data/"+name, variableSet())
		s.Rejects(engine.Write, "sys/rotation/rotate/secret/"+name, `{"compromised": true}`, "no rotator applies to a set of variables")
		s.Node.Clock = s.Node.Clock.Add(31 * 24 * time.Hour)
		for _, step := range []struct {
			patch   string
			exposed bool
		}{{`{"PORT": "4000"}`, true}, {`{"password": "second"}`, false}} {
			s.Op(engine.Patch, "secret/data/"+name, `{"data": `+step.patch+`}`)
			notes := fmt.Sprint(s.RotationState(name)["notes"])
			if !strings.Contains(notes, "no-rotator") || strings.Contains(notes, "compromised") != step.exposed || strings.Contains(notes, "overdue") != step.exposed {
				t.Errorf("%s after %s: %s", name, step.patch, notes)
			}
		}
	}
}

func TestSetIsCompromisedUntilEveryLeakedCredentialIsReplaced(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithRotator(t)
	set := variableSet()
	set.Metadata.MaxVersions = new(uint32)
	*set.Metadata.MaxVersions = 1
	s.Must(engine.Write, "secret/data/env", set)
	s.Op(engine.Patch, "secret/data/env", `{"data": {"API_KEY": "added", "OLD_KEY": "unused", "TOKEN_TTL": "15m"}}`)
	for i, step := range []struct {
		patch   string // empty for a leak
		exposed bool
	}{
		{"", true},
		{`{"TOKEN_TTL": "30m"}`, true},
		{`{"OLD_KEY": null}`, true},
		{`{"password": null, "DB": "first"}`, true},
		{`{"DB": null, "password": "second"}`, true},
		{`{"API_KEY": "replaced"}`, false},
		{`{"API_KEY": "added"}`, true},
		{"", true},
		{`{"API_KEY": "third"}`, true},
		{`{"password": "fourth"}`, false},
	} {
		if step.patch == "" {
			s.Rejects(engine.Write, "sys/rotation/rotate/secret/env", `{"compromised": true}`, "")
		} else {
			s.Op(engine.Patch, "secret/data/env", `{"data": `+step.patch+`}`)
		}
		if notes := fmt.Sprint(s.RotationState("env")["notes"]); strings.Contains(notes, "compromised") != step.exposed {
			t.Errorf("step %d, %s: %s", i, step.patch, notes)
		}
	}
}

func TestFindingIsNeverASetOfVariables(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.AddSource("shop", "web")
	f := scenario.Found(".env", "made up")
	f.Class = "variables"
	if _, err := s.Do(s.Request(engine.Write, "sys/findings/report/shop", scenario.FilesReport(f))); !fault.Is(err, fault.Invalid) {
		t.Errorf("the report was accepted: %v", err)
	}
}
