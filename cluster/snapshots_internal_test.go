package cluster

import (
	"os"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// A snapshot that was begun before a deletion ends after it, with what was deleted.
func TestOldSnapshotsAreWaitedForAndRemoved(t *testing.T) {
	t.Parallel()
	s, err := openSnapshots(t.TempDir(), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	begin := func(index uint64) raft.SnapshotSink {
		_, transport := raft.NewInmemTransport("")
		sink, err := s.Create(1, index, 1, raft.Configuration{}, 0, transport)
		if err != nil {
			t.Fatal(err)
		}
		return sink
	}
	end := func(sink raft.SnapshotSink) {
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
	}
	old := begin(5)
	end(begin(10))
	if err := s.remove(8); !fault.Is(err, fault.Unavailable) {
		t.Errorf("while the old one is being written: %v", err)
	}
	end(old)
	if err := s.remove(8); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(s.dir); len(left) != 1 {
		t.Errorf("%v is left", left)
	}
	if list, err := s.List(); err != nil || len(list) != 1 || list[0].Index != 10 {
		t.Errorf("the new one is not: %v, %v", list, err)
	}
}
