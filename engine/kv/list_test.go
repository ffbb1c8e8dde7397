package kv_test

import (
	"fmt"
	"iter"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// pages follows a listing to its end and returns the names, with a bar between pages.
func (s *store) pages(path string, next func(after string) proto.Message) string {
	s.t.Helper()
	var names []string
	for after := ""; ; {
		out := enginetest.Call[*conclavev1.ListResponse](s.t, s.Mount, engine.List, path, next(after))
		for _, e := range out.Entries {
			if strings.HasSuffix(e.Name, "/") != (e.Metadata == nil) {
				s.t.Errorf("%s: only secrets have metadata", e.Name)
			}
			names = append(names, e.Name)
		}
		if after = out.NextAfter; after == "" {
			return strings.Join(names, " ")
		}
		names = append(names, "|")
	}
}

func TestList(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	// Two versions each: old values must not show up.
	for _, path := range []string{"app", "app/db", "app/db/root", "app/api", "app-x", "App", "!", "z/deep/er", "ä/ö"} {
		s.put(path, "x")
		s.put(path, "y")
	}
	for _, tt := range []struct {
		path, want string
		in         *conclavev1.ListRequest
	}{
		{"metadata", "! App app app-x app/ z/ ä/", &conclavev1.ListRequest{}},
		{"metadata", "! App | app app-x | app/ z/ | ä/", &conclavev1.ListRequest{Limit: 2}},
		{"metadata", "! | App | app | app-x | app/ | z/ | ä/", &conclavev1.ListRequest{Limit: 1}},
		{"metadata/app", "api db db/", &conclavev1.ListRequest{}},
		{"metadata/app", "api | db | db/", &conclavev1.ListRequest{Limit: 1}},
		{"metadata/z", "deep/", &conclavev1.ListRequest{Limit: 5000}},
		{"metadata/app-x", "", &conclavev1.ListRequest{}},
		{"metadata/none", "", &conclavev1.ListRequest{}},
		{"metadata", "! App app app-x app/api app/db app/db/root z/deep/er ä/ö", &conclavev1.ListRequest{Recursive: true}},
		{"metadata", "! App app app-x | app/api app/db app/db/root z/deep/er | ä/ö", &conclavev1.ListRequest{Recursive: true, Limit: 4}},
		{"metadata/app", "api db db/root", &conclavev1.ListRequest{Recursive: true, Limit: 3}},
		// Whoever makes a place to continue at finds what sorts behind it.
		{"metadata", "app/ z/ ä/", &conclavev1.ListRequest{After: "app-y"}},
		{"metadata", "z/ ä/", &conclavev1.ListRequest{After: "app/zzz"}},
	} {
		got := s.pages(tt.path, func(after string) proto.Message {
			in := proto.CloneOf(tt.in)
			if after != "" {
				in.After = after
			}
			return in
		})
		if got != tt.want {
			t.Errorf("%s with %v: got %q, want %q", tt.path, tt.in, got, tt.want)
		}
	}
}

func TestListOpensNothing(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.put("a/b", "x", &conclavev1.Metadata{Owner: proto.String("ops")})
	tx := s.State.Begin()
	for path, r := range s.State.Records() {
		tx.Put(path, &engine.Record{Index: r.Index, Value: []byte("damaged")})
	}
	s.State.Commit(tx)
	out := enginetest.Call[*conclavev1.ListResponse](t, s.Mount, engine.List, "metadata/a", &conclavev1.ListRequest{})
	if e := out.Entries[0]; e.Name != "b" || e.Metadata.GetOwner() != "ops" || e.CurrentVersion != 1 || e.Deleted {
		t.Errorf("got %v", e)
	}
	if out.Revision.Epoch != 1 || out.Revision.Index != 2 {
		t.Errorf("listed at %v", out.Revision)
	}
}

func TestSearch(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	add := func(path, owner, environment string, class conclavev1.Class, expires int64) {
		t.Helper()
		m := &conclavev1.Metadata{Owner: &owner, Environment: &environment, Class: &class, Expires: &timestamppb.Timestamp{Seconds: expires}}
		s.put(path, "x", m)
		s.put(path, "y")
	}
	add("Shop/DB/root", "ops", "prod", conclavev1.Class_CLASS_PASSWORD, 2000000000)
	add("shop/api", "web", "prod", conclavev1.Class_CLASS_API_KEY, 0)
	add("shop/db", "ops", "dev", conclavev1.Class_CLASS_PASSWORD, 2100000000)
	add("Ünï/ÉTÉ", "", "", 0, 0)
	for _, tt := range []struct {
		path, want string
		in         *conclavev1.SearchRequest
	}{
		{"search", "Shop/DB/root shop/api shop/db Ünï/ÉTÉ", &conclavev1.SearchRequest{}},
		{"search", "Shop/DB/root shop/db", &conclavev1.SearchRequest{Contains: "Db"}},
		{"search", "Shop/DB/root | shop/db", &conclavev1.SearchRequest{Contains: "op/d", Limit: 1}},
		{"search/shop", "api db", &conclavev1.SearchRequest{Contains: "shop/"}},
		{"search", "Ünï/ÉTÉ", &conclavev1.SearchRequest{Contains: "été"}},
		{"search", "Shop/DB/root shop/api", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{Environment: proto.String("prod")}}},
		{"search", "shop/db", &conclavev1.SearchRequest{Contains: "db", Metadata: &conclavev1.Metadata{Environment: proto.String("dev"), Owner: proto.String("ops")}}},
		{"search", "Ünï/ÉTÉ", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{Class: new(conclavev1.Class)}}},
		{"search", "Ünï/ÉTÉ", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{Owner: proto.String("")}}},
		{"search", "Shop/DB/root", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{Expires: &timestamppb.Timestamp{Seconds: 2000000000}}}},
	} {
		got := s.pages(tt.path, func(after string) proto.Message {
			in := proto.CloneOf(tt.in)
			in.After = after
			return in
		})
		if got != tt.want {
			t.Errorf("%s with %v: got %q, want %q", tt.path, tt.in, got, tt.want)
		}
	}
	_, err := s.Call(engine.List, "search", &conclavev1.SearchRequest{Metadata: &conclavev1.Metadata{MaxVersions: proto.Uint32(1)}})
	wantFault(t, err, fault.Invalid, "settings")
	for _, in := range []*conclavev1.SearchRequest{
		{Contains: strings.Repeat("x", 5000)}, {After: engine.Private}, {Metadata: &conclavev1.Metadata{Owner: proto.String("a\nb")}},
	} {
		_, err := s.Call(engine.List, "search", in)
		wantFault(t, err, fault.Invalid, "a single line")
	}
}

// wideTx has more secrets than a search looks at for one page.
type wideTx struct{ plainTx }

func (wideTx) Scan(_, after string) iter.Seq2[string, *engine.Index] {
	return func(yield func(string, *engine.Index) bool) {
		for i := 1_000_000; i < 1_150_000; i++ {
			if path := strconv.Itoa(i); path > after && !yield(path, &engine.Index{Version: 1}) {
				return
			}
		}
	}
}

func TestLongSearchesEndInPages(t *testing.T) {
	t.Parallel()
	call := &engine.Call{Now: time.Now(), Tx: wideTx{}}
	in := &conclavev1.SearchRequest{Contains: "1149999"}
	first := handle(t, engine.List, "search/*", call, in).(*conclavev1.ListResponse)
	if len(first.Entries) != 0 || first.NextAfter != "1099999" {
		t.Errorf("the first page has %d entries and ends at %q", len(first.Entries), first.NextAfter)
	}
	in.After = first.NextAfter
	second := handle(t, engine.List, "search/*", call, in).(*conclavev1.ListResponse)
	if len(second.Entries) != 1 || second.NextAfter != "" {
		t.Errorf("the second page has %d entries and ends at %q", len(second.Entries), second.NextAfter)
	}
}

func TestPagesOfManyFolders(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	tx := s.State.Begin()
	for i := range 2200 {
		tx.Put(fmt.Sprintf("%04d/%d", i/2, i%2), &engine.Record{Index: engine.Index{Version: 1}})
	}
	s.State.Commit(tx)
	names := strings.Fields(s.pages("metadata", func(after string) proto.Message { return &conclavev1.ListRequest{After: after} }))
	if len(names) != 1101 || names[1000] != "|" || names[1100] != "1099/" {
		t.Errorf("%d names for 1100 folders on two pages", len(names))
	}
}
