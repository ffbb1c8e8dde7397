package kv_test

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Characters that steer the direction of text change what a terminal shows around them.
func TestMetadataRefuses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		meta  *conclavev1.Metadata
		about string
	}{
		{"unknown class", &conclavev1.Metadata{Class: conclavev1.Class(77).Enum()}, "tls-cert"},
		{"long owner", &conclavev1.Metadata{Owner: proto.String(strings.Repeat("x", 257))}, "owner"},
		{"line break", &conclavev1.Metadata{Environment: proto.String("a\nb")}, "environment"},
		{"escape sequence", &conclavev1.Metadata{Description: proto.String("\x1b[31m")}, "description"},
		{"text turned around", &conclavev1.Metadata{Description: proto.String("\u202ebackwards")}, "description"},
		{"invalid UTF-8", &conclavev1.Metadata{Sensitivity: proto.String("\xff")}, "sensitivity"},
		{"time before 1970", &conclavev1.Metadata{Expires: &timestamppb.Timestamp{Seconds: -1}}, "expires"},
		{"no time", &conclavev1.Metadata{Expires: &timestamppb.Timestamp{Nanos: -1}}, "expires"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newStore(t)
			wantFault(t, s.describe("a", tt.meta), fault.Invalid, tt.about)
			_, err := s.Call(engine.Write, "data/a", &conclavev1.PutRequest{Value: binary("x"), Metadata: tt.meta})
			wantFault(t, err, fault.Invalid, tt.about)
			if len(s.State.Records()) > 0 {
				t.Error("something was stored")
			}
		})
	}
}

func TestMetadataKeepsWhatIsNotNamed(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for _, m := range []*conclavev1.Metadata{
		{Owner: proto.String("ops"), Environment: proto.String("dev"), MaxVersions: proto.Uint32(5)},
		{Environment: proto.String("prod"), Expires: &timestamppb.Timestamp{Seconds: 2000000000}},
		nil,
		{Owner: proto.String("")},
	} {
		if err := s.describe("a", m); err != nil {
			t.Fatal(err)
		}
	}
	wantText(t, s.get("a", 0), "metadata only")
	wantFault(t, s.versions("delete", "a"), fault.NotFound, "metadata only")
	s.put("a", "x")
	got := s.metadata("a")
	want := &conclavev1.ReadMetadataResponse{
		Metadata: &conclavev1.Metadata{
			Environment: proto.String("prod"), MaxVersions: proto.Uint32(5), Expires: &timestamppb.Timestamp{Seconds: 2000000000},
		},
		CurrentVersion: 1, Created: timestamppb.New(s.now), Updated: timestamppb.New(s.now),
		Versions: []*conclavev1.Version{{Version: 1, Created: timestamppb.New(s.now), CreatedBy: "token"}},
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}

func TestRequiredMetadata(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.put("old", "x")
	s.Options.RequiredMetadata = []string{"class", "owner", "environment"}
	put := func(path string, m *conclavev1.Metadata) error {
		_, err := s.Call(engine.Write, "data/"+path, &conclavev1.PutRequest{Value: binary("x"), Metadata: m})
		return err
	}
	wantFault(t, put("a", nil), fault.Invalid, "class, owner, environment")
	wantFault(t, put("a", &conclavev1.Metadata{Owner: proto.String("ops")}), fault.Invalid, "class, environment")
	wantFault(t, s.describe("a", &conclavev1.Metadata{Owner: proto.String("ops")}), fault.Invalid, "class, environment")
	whole := &conclavev1.Metadata{Class: conclavev1.Class_CLASS_PASSWORD.Enum(), Owner: proto.String("ops"), Environment: proto.String("dev")}
	if err := put("a", whole); err != nil {
		t.Fatal(err)
	}
	if err := put("a", nil); err != nil {
		t.Errorf("an existing secret has its metadata: %v", err)
	}
	wantFault(t, s.describe("a", &conclavev1.Metadata{Owner: proto.String("")}), fault.Invalid, "owner")
	if err := put("old", &conclavev1.Metadata{Owner: proto.String("ops")}); err != nil {
		t.Errorf("a secret older than the rule: %v", err)
	}
}

func jwt(exp int64) string {
	e := base64.RawURLEncoding.EncodeToString
	return e([]byte(`{"alg":"none"}`)) + "." + e(fmt.Appendf(nil, `{"exp":%d}`, exp)) + "."
}

func TestClassDecidesOnExpiry(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	class := &conclavev1.Metadata{Class: conclavev1.Class_CLASS_TOKEN.Enum()}
	at := func(seconds int64) *conclavev1.Metadata {
		return &conclavev1.Metadata{Expires: &timestamppb.Timestamp{Seconds: seconds}}
	}
	expires := func(want int64) {
		t.Helper()
		if got := s.metadata("a").Metadata.GetExpires().GetSeconds(); got != want {
			t.Errorf("expires at %d, want %d", got, want)
		}
	}
	s.put("a", jwt(2000000000))
	expires(0)
	if err := s.describe("a", class); err != nil {
		t.Fatal(err)
	}
	expires(2000000000)
	s.put("a", jwt(2000000001))
	expires(2000000001)
	wantFault(t, s.describe("a", at(5)), fault.Invalid, "omit expires")
	if err := s.describe("a", at(2000000001)); err != nil {
		t.Errorf("the same time again: %v", err)
	}
	s.put("a", "opaque")
	expires(0)
	s.put("a", "opaque", at(2000000002))
	expires(2000000002)
	s.put("a", "opaque")
	expires(2000000002)
	if err := s.describe("a", at(0)); err != nil {
		t.Error(err)
	}
	expires(0)

	s.put("b", "two words")
	wantFault(t, s.describe("b", class), fault.Invalid, "a token must be")
	_, err := s.Call(engine.Write, "data/a", &conclavev1.PutRequest{Value: binary("two words")})
	wantFault(t, err, fault.Invalid, "a token must be")
}
