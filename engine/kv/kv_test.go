package kv_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	write := func(class conclavev1.Class, value string) enginetest.Example {
		path := "data/" + class.String()
		return enginetest.Example{Verb: engine.Write, Path: path, Input: &conclavev1.PutRequest{
			Value: object(value), Metadata: &conclavev1.Metadata{Class: &class},
		}}
	}
	enginetest.Run(
		t, kv.Engine(),
		write(conclavev1.Class_CLASS_PASSWORD, `{"password":"`+enginetest.Canary+`"}`),
		write(conclavev1.Class_CLASS_DB_CREDENTIAL, `{"url":"postgres://app:`+enginetest.Canary+`@db/x"}`),
		write(conclavev1.Class_CLASS_OAUTH_CLIENT, `{"client_id":"a","client_secret":"`+enginetest.Canary+`"}`),
	)
}

// store is a mount whose clock the test moves.
type store struct {
	*enginetest.Mount
	t   testing.TB
	now time.Time
}

func newStore(t testing.TB) *store {
	s := &store{Mount: enginetest.New(kv.Engine()), t: t}
	s.now = s.Mount.Now()
	s.Mount.Now = func() time.Time { return s.now }
	return s
}

func binary(v string) *conclavev1.Value {
	return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(v)}}
}

func object(v string) *conclavev1.Value {
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(v)}}
}

func (s *store) put(path, value string, meta ...*conclavev1.Metadata) uint32 {
	s.t.Helper()
	in := &conclavev1.PutRequest{Value: binary(value)}
	if len(meta) > 0 {
		in.Metadata = meta[0]
	}
	return enginetest.Call[*conclavev1.PutResponse](s.t, s.Mount, engine.Write, "data/"+path, in).Version.Version
}

// get returns the value of a version, or the error.
func (s *store) get(path string, version uint32) string {
	out, err := s.Call(engine.Read, "data/"+path, &conclavev1.GetRequest{Version: version})
	if err != nil {
		return err.Error()
	}
	v := out.(*conclavev1.GetResponse).Value
	return string(v.GetBinary()) + string(v.GetObject())
}

func (s *store) metadata(path string) *conclavev1.ReadMetadataResponse {
	s.t.Helper()
	return enginetest.Call[*conclavev1.ReadMetadataResponse](s.t, s.Mount, engine.Read, "metadata/"+path, &conclavev1.ReadMetadataRequest{})
}

func (s *store) describe(path string, m *conclavev1.Metadata) error {
	_, err := s.Call(engine.Write, "metadata/"+path, &conclavev1.WriteMetadataRequest{Metadata: m})
	return err
}

// versions calls delete, undelete or destroy.
func (s *store) versions(what, path string, numbers ...uint32) error {
	_, err := s.Call(engine.Write, what+"/"+path, &conclavev1.VersionsRequest{Versions: numbers})
	return err
}

// holds reports whether the text is anywhere in the stored records.
func (s *store) holds(text string) bool {
	for path, r := range s.State.Records() {
		if strings.Contains(path, text) || bytes.Contains(r.Value, []byte(text)) {
			return true
		}
	}
	return false
}

func wantFault(t *testing.T, err error, kind fault.Kind, about string) {
	t.Helper()
	if err == nil || !fault.Is(err, kind) || !strings.Contains(err.Error(), about) {
		t.Errorf("got %v, want a fault of kind %s about %q", err, kind, about)
	}
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestGetTellsEverythingAtOnce(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	meta := &conclavev1.Metadata{
		Class: conclavev1.Class_CLASS_API_KEY.Enum(), Owner: proto.String("payments"), Environment: proto.String("prod"),
		Sensitivity: proto.String("high"), Description: proto.String("Ünï"), Expires: &timestamppb.Timestamp{Seconds: 1950000000},
		MaxVersions: proto.Uint32(3), DeleteVersionAfterSeconds: proto.Uint64(60), CasRequired: proto.Bool(true),
	}
	in := &conclavev1.PutRequest{Value: object(`{"key":"x", "n":1.0}`), Metadata: meta}
	put := enginetest.Call[*conclavev1.PutResponse](t, s.Mount, engine.Write, "data/a/b", in)
	got := enginetest.Call[*conclavev1.GetResponse](t, s.Mount, engine.Read, "data/a/b", &conclavev1.GetRequest{})
	want := &conclavev1.GetResponse{Value: in.Value, Metadata: meta, Version: &conclavev1.Version{
		Version: 1, Created: timestamppb.New(s.now), Deleted: timestamppb.New(s.now.Add(time.Minute)), CreatedBy: "token",
	}}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(want.Version, put.Version, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}

func TestPutRefuses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		value *conclavev1.Value
		about string
	}{
		{"no value", nil, "missing"},
		{"no kind", &conclavev1.Value{}, "missing"},
		{"a byte too many", binary(strings.Repeat("x", kv.MaxValue+1)), "1 MiB"},
		{"large object", object(`{"a":"` + strings.Repeat("x", kv.MaxValue) + `"}`), "1 MiB"},
		{"array", object(`[]`), "JSON object"},
		{"same name twice", object(`{"a":1,"a":2}`), "same name"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newStore(t)
			_, err := s.Call(engine.Write, "data/a", &conclavev1.PutRequest{Value: tt.value})
			wantFault(t, err, fault.Invalid, tt.about)
			if len(s.State.Records()) > 0 {
				t.Error("something was stored")
			}
		})
	}
	s := newStore(t)
	if s.put("empty", ""); s.get("empty", 0) != "" {
		t.Error("an empty value is a value")
	}
	if s.put("large", strings.Repeat("x", kv.MaxValue)); len(s.get("large", 0)) != kv.MaxValue {
		t.Error("the greatest value is not kept")
	}
}

func TestCheckAndSet(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	set := func(path string, cas *uint32) error {
		_, err := s.Call(engine.Write, "data/"+path, &conclavev1.PutRequest{Value: object(`{}`), CheckAndSet: cas})
		return err
	}
	for _, step := range []struct {
		cas   *uint32
		kind  fault.Kind
		about string
	}{
		{proto.Uint32(1), fault.Conflict, "the current version is 0, not 1"},
		{proto.Uint32(0), 0, ""},
		{proto.Uint32(0), fault.Conflict, "exists"},
		{proto.Uint32(1), 0, ""},
		{proto.Uint32(1), fault.Conflict, "the current version is 2, not 1"},
		{nil, 0, ""},
	} {
		if err := set("a", step.cas); step.about != "" {
			wantFault(t, err, step.kind, step.about)
		} else if err != nil {
			t.Error(err)
		}
	}
	if err := s.describe("a", &conclavev1.Metadata{CasRequired: proto.Bool(true)}); err != nil {
		t.Fatal(err)
	}
	wantFault(t, set("a", nil), fault.Precondition, "check-and-set")
	_, err := s.Call(engine.Patch, "data/a", &conclavev1.PatchRequest{MergePatch: []byte(`{}`)})
	wantFault(t, err, fault.Precondition, "check-and-set")
	_, err = s.Call(engine.Patch, "data/a", &conclavev1.PatchRequest{MergePatch: []byte(`{}`), CheckAndSet: proto.Uint32(2)})
	wantFault(t, err, fault.Conflict, "the current version is 3")
	if err := set("a", proto.Uint32(3)); err != nil {
		t.Error(err)
	}
}

func TestPatch(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	patch := func(path, doc string) error {
		_, err := s.Call(engine.Patch, "data/"+path, &conclavev1.PatchRequest{MergePatch: []byte(doc)})
		return err
	}
	wantFault(t, patch("a", `{}`), fault.NotFound, "no secret")
	enginetest.Call[*conclavev1.PutResponse](t, s.Mount, engine.Write, "data/a", &conclavev1.PutRequest{Value: object(`{"n":1.10, "o":{"x":1},"p":null}`)})
	if err := patch("a", `{"o":{"x":null,"y":2},"q":"z"}`); err != nil {
		t.Fatal(err)
	}
	wantText(t, s.get("a", 0), `{"n":1.10,"o":{"y":2},"p":null,"q":"z"}`)
	wantText(t, s.get("a", 1), `{"n":1.10, "o":{"x":1},"p":null}`)
	wantFault(t, patch("a", `[1]`), fault.Invalid, "JSON object")
	wantFault(t, patch("a", `{"big":"`+strings.Repeat("x", kv.MaxValue-20)+`"}`), fault.Invalid, "maximum size")
	s.put("b", "bytes")
	wantFault(t, patch("b", `{}`), fault.Precondition, "bytes")
	if err := s.versions("delete", "a"); err != nil {
		t.Fatal(err)
	}
	wantFault(t, patch("a", `{}`), fault.NotFound, "version 2 is deleted")
}

func TestVersions(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for i := range 3 {
		s.put("a", fmt.Sprint("value-", i+1))
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Error(err)
		}
	}
	wantText(t, s.get("a", 0), "value-3")
	wantText(t, s.get("a", 1), "value-1")
	wantText(t, s.get("a", 4), "there is no version 4; the newest one is 3")

	must(s.versions("delete", "a"))
	must(s.versions("delete", "a", 1, 1))
	wantText(t, s.get("a", 0), "version 3 is deleted")
	wantText(t, s.get("a", 1), "version 1 is deleted")
	wantText(t, s.get("a", 2), "value-2")
	must(s.versions("undelete", "a", 1, 3))
	wantText(t, s.get("a", 0), "value-3")
	wantText(t, s.get("a", 1), "value-1")

	must(s.versions("destroy", "a", 1))
	must(s.versions("destroy", "a"))
	for _, v := range []uint32{1, 3} {
		wantText(t, s.get("a", v), "destroyed")
		if s.holds(fmt.Sprint("value-", v)) {
			t.Errorf("the value of version %d is still stored", v)
		}
		wantFault(t, s.versions("undelete", "a", 2, v), fault.Precondition, "destroyed")
	}
	if s.put("a", "value-4") != 4 {
		t.Error("numbers go on after a destroyed version")
	}
	wantText(t, s.get("a", 3), "destroyed")
	wantFault(t, s.versions("delete", "a", 2, 9), fault.NotFound, "no version 9")
	wantFault(t, s.versions("destroy", "a", 0), fault.NotFound, "no version 0")
	wantFault(t, s.versions("destroy", "a", make([]uint32, kv.MaxVersions+1)...), fault.Invalid, "at most")
	wantFault(t, s.versions("delete", "b"), fault.NotFound, "no secret")
	wantText(t, s.get("a", 2), "value-2")

	if _, err := s.Call(engine.Delete, "data/a", &conclavev1.VersionsRequest{}); err != nil {
		t.Error(err)
	}
	wantText(t, s.get("a", 0), "version 4 is deleted")
	if _, err := s.Call(engine.Delete, "metadata/a", &conclavev1.PurgeRequest{}); err != nil {
		t.Error(err)
	}
	if n := len(s.State.Records()); n > 0 {
		t.Errorf("%d records are left of a purged secret", n)
	}
	if s.put("a", "again") != 1 {
		t.Error("a purged secret begins anew")
	}
}

func TestRepeatsChangeNothing(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.put("a", "x")
	for _, what := range []string{"undelete", "delete", "destroy"} {
		for range 2 {
			if err := s.versions(what, "a"); err != nil {
				t.Fatal(err)
			}
			s.now = s.now.Add(time.Hour)
		}
	}
	if got := s.metadata("a").Updated.AsTime(); !got.Equal(s.now.Add(-2 * time.Hour)) {
		t.Errorf("updated at %v, want the time of the first destroy", got)
	}
}

func TestMaxVersions(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for i := range 12 {
		s.put("a", fmt.Sprintf("value-%02d", i+1))
	}
	wantText(t, s.get("a", 2), "version 2 is no longer kept; the oldest one is 3")
	wantText(t, s.get("a", 3), "value-03")
	if n := len(s.State.Records()); n != 10 {
		t.Errorf("%d records for 10 versions", n)
	}
	for _, kept := range []uint32{4, 1} {
		if err := s.describe("a", &conclavev1.Metadata{MaxVersions: &kept}); err != nil {
			t.Fatal(err)
		}
		if n := len(s.State.Records()); n != int(kept) {
			t.Errorf("%d records for %d versions", n, kept)
		}
		wantText(t, s.get("a", 0), "value-12")
	}
	s.put("a", "value-13")
	if s.holds("value-12") || len(s.metadata("a").Versions) != 1 {
		t.Error("more than one version is kept")
	}
	wantFault(t, s.describe("a", &conclavev1.Metadata{MaxVersions: proto.Uint32(kv.MaxVersions + 1)}), fault.Invalid, "at most 1000")
}

func TestDeleteVersionAfter(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.now = s.now.Add(300 * time.Millisecond)
	s.put("a", "x", &conclavev1.Metadata{DeleteVersionAfterSeconds: proto.Uint64(10)})
	s.put("a", "y")
	gone := func() (answers [3]bool) {
		answers[0] = strings.Contains(s.get("a", 0), "deleted")
		list := enginetest.Call[*conclavev1.ListResponse](t, s.Mount, engine.List, "metadata", &conclavev1.ListRequest{})
		answers[1] = list.Entries[0].Deleted
		found := enginetest.Call[*conclavev1.ListResponse](t, s.Mount, engine.List, "search", &conclavev1.SearchRequest{})
		answers[2] = found.Entries[0].Deleted
		return answers
	}
	end := s.metadata("a").Versions[1].Deleted.AsTime()
	if d := end.Sub(s.now); d < 10*time.Second || d > 11*time.Second {
		t.Errorf("deletion is planned after %v", d)
	}
	if s.now = end.Add(-time.Millisecond); gone() != [3]bool{} {
		t.Errorf("deleted too early: %v", gone())
	}
	if s.now = end; gone() != [3]bool{true, true, true} {
		t.Errorf("not deleted everywhere: %v", gone())
	}
	wantText(t, s.get("a", 1), "version 1 is deleted")
	if err := s.versions("undelete", "a"); err != nil {
		t.Fatal(err)
	}
	if s.now = end.AddDate(1, 0, 0); gone() != [3]bool{} {
		t.Errorf("undeleted, and gone again: %v", gone())
	}
	wantFault(t, s.describe("a", &conclavev1.Metadata{DeleteVersionAfterSeconds: proto.Uint64(1 << 60)}), fault.Invalid, "100 years")
}

// A new leader's clock can be a little behind that of the old one. So only planned deletions ask
// the clock.
func TestDeletedStaysDeletedWhenTheClockGoesBack(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.put("a", "x")
	s.put("a", "y")
	if err := s.versions("delete", "a", 1, 2); err != nil {
		t.Fatal(err)
	}
	s.now = s.now.Add(-time.Hour)
	wantText(t, s.get("a", 1), "version 1 is deleted")
	wantText(t, s.get("a", 2), "version 2 is deleted")
}

func TestCallsNeedAPath(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	_, err := s.Call(engine.Write, "data", &conclavev1.PutRequest{Value: binary("x")})
	wantFault(t, err, fault.Invalid, "path")
	_, err = s.Call(engine.Read, "data", &conclavev1.GetRequest{})
	wantFault(t, err, fault.Invalid, "path")
}
