package kv_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestHistoryIsTakenOverOnce(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	take := func(entries ...*conclavev1.HistoryRequest_Entry) error {
		_, err := s.Call(engine.Write, "history/a", &conclavev1.HistoryRequest{
			Versions: entries, Metadata: &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Fields: map[string]string{"team": "a"}}},
		})
		return err
	}
	entry := func(n uint32, value *conclavev1.Value) *conclavev1.HistoryRequest_Entry {
		return &conclavev1.HistoryRequest_Entry{
			Version: &conclavev1.Version{Version: n, Created: &timestamppb.Timestamp{Seconds: int64(1600000000 + n)}, Destroyed: value == nil}, Value: value,
		}
	}
	wantFault(t, take(), fault.Invalid, "between 1 and")
	wantFault(t, take(entry(3, nil), entry(5, binary("x"))), fault.Conflict, "the next version must be 4")
	wantFault(t, take(&conclavev1.HistoryRequest_Entry{}), fault.Invalid, "number")
	if len(s.State.Records()) > 0 {
		t.Fatal("a request that was refused has stored something")
	}
	history := []*conclavev1.HistoryRequest_Entry{entry(3, nil), entry(4, binary("four")), entry(5, object(`{"five":5}`))}
	if err := take(history...); err != nil {
		t.Fatal(err)
	}
	wantFault(t, take(history...), fault.Conflict, "the next version must be 6")
	if got := s.get("a", 4) + s.get("a", 0); got != `four{"five":5}` {
		t.Errorf("the versions hold %q", got)
	}
	wantText(t, s.get("a", 3), "destroyed")
	about := s.metadata("a")
	if len(about.Versions) != 3 || about.Versions[1].Created.Seconds != 1600000004 || about.Metadata.CustomMetadata.Fields["team"] != "a" {
		t.Errorf("the history became %v", about)
	}
	if n := s.put("a", "six"); n != 6 {
		t.Errorf("the next version is %d", n)
	}
}
