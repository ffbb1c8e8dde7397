package kv_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestSettingsOfTheMountHoldForSecretsWithoutTheirOwn(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	enginetest.Call[*conclavev1.VersionsResponse](t, s.Mount, engine.Write, "config", &conclavev1.KvConfig{MaxVersions: 2, DeleteVersionAfterSeconds: 3600})
	own := &conclavev1.Metadata{MaxVersions: proto.Uint32(3), DeleteVersionAfterSeconds: proto.Uint64(60)}
	late := &conclavev1.Metadata{DeleteVersionAfterSeconds: proto.Uint64(7200)}
	for range 4 {
		s.put("plain", "v")
		s.put("own", "v", own)
		s.put("late", "v", late)
	}
	for path, want := range map[string]struct {
		versions int
		lasts    time.Duration
	}{"plain": {2, time.Hour}, "own": {3, time.Minute}, "late": {2, time.Hour}} {
		about := s.metadata(path)
		lasts := about.Versions[0].Deleted.AsTime().Sub(about.Versions[0].Created.AsTime())
		if len(about.Versions) != want.versions || lasts.Round(time.Minute) != want.lasts {
			t.Errorf("%s keeps %d versions for %v, want %v", path, len(about.Versions), lasts, want)
		}
	}

	// A change names its fields, and leaves the others.
	enginetest.Call[*conclavev1.VersionsResponse](t, s.Mount, engine.Write, "config", &conclavev1.KvConfig{CasRequired: true, Given: []string{"cas_required", "delete_version_after_seconds"}})
	got := enginetest.Call[*conclavev1.KvConfig](t, s.Mount, engine.Read, "config", new(conclavev1.KvConfigRequest))
	if want := (&conclavev1.KvConfig{MaxVersions: 2, CasRequired: true}); !proto.Equal(got, want) {
		t.Errorf("the settings are %v, want %v", got, want)
	}
	_, err := s.Call(engine.Write, "data/plain", &conclavev1.PutRequest{Value: binary("v")})
	wantFault(t, err, fault.Precondition, "check-and-set")
}

func TestCustomMetadata(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	set := func(merge bool, fields map[string]string) error {
		return s.describe("a", &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Fields: fields, Merge: merge}})
	}
	many := map[string]string{}
	for i := range 65 {
		many[fmt.Sprint(i)] = "x"
	}
	for _, step := range []struct {
		merge        bool
		fields, want map[string]string
		refused      bool
	}{
		{false, map[string]string{"a": "1", "b": "2"}, map[string]string{"a": "1", "b": "2"}, false},
		{true, map[string]string{"a": "", "c": "3"}, map[string]string{"b": "2", "c": "3"}, false},
		{false, map[string]string{"d": "4"}, map[string]string{"d": "4"}, false},
		{true, many, map[string]string{"d": "4"}, true},
		{true, map[string]string{"": "x"}, map[string]string{"d": "4"}, true},
		{true, map[string]string{"x": "two\nlines"}, map[string]string{"d": "4"}, true},
		{false, nil, nil, false},
	} {
		if err := set(step.merge, step.fields); (err != nil) != step.refused {
			t.Errorf("setting %v: %v", step.fields, err)
		}
		if got := s.metadata("a").Metadata.GetCustomMetadata().GetFields(); !maps.Equal(got, step.want) {
			t.Errorf("after %v there is %v, want %v", step.fields, got, step.want)
		}
	}
}

func TestNamesAreAllThereWithoutALimit(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for i := range 1500 {
		s.put(fmt.Sprintf("a/%04d", i), "v")
	}
	names := enginetest.Call[*conclavev1.NameList](t, s.Mount, engine.List, "metadata/a", new(conclavev1.NamesRequest))
	if len(names.Keys) != 1500 || names.Keys[1499] != "1499" {
		t.Errorf("%d names", len(names.Keys))
	}
}
