package audit

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestRecentRecords(t *testing.T) {
	t.Parallel()
	l, err := Open(Options{Dir: t.TempDir(), Node: "n1", SegmentBytes: 4096})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for i := range 100 { // in several files
		p, err := l.Append(&Record{Kind: Event, Time: time.Now(), ID: strconv.Itoa(i)})
		if err == nil {
			err = l.Synced(t.Context(), p)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	recent := func(most int64) (ids []int) {
		if err := l.Recent(most, func(r *Record) {
			if id, err := strconv.Atoi(r.ID); err == nil {
				ids = append(ids, id)
			}
		}); err != nil {
			t.Fatal(err)
		}
		return ids
	}
	few, many := recent(500), recent(1<<20)
	if len(few) == 0 || len(few) > 5 || len(many) <= len(few) || len(many) == 100 {
		t.Errorf("500 bytes give the records %v, and the two newest files %v", few, many)
	}
	for _, ids := range [][]int{few, many} {
		if !slices.IsSorted(ids) || ids[len(ids)-1] != 99 {
			t.Errorf("the newest records are %v", ids)
		}
	}
}
