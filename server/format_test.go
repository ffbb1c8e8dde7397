package server

import (
	"context"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// A restored disk kept its old format in node.json, and applied any later one from the log.
func TestANodeRecordsTheFormatOfItsLog(t *testing.T) {
	t.Parallel()
	for name, deliver := range map[string]func(*testing.T, *fsm.FSM, uint32){"entries": applyFormat, "snapshot": restoreFormat} {
		dir, id := t.TempDir(), &identity{Format: member.NewestFormat - 1}
		var fatal error
		machine := fsm.New(fsm.Options{Admit: id.formatCheck(dir), Fatal: func(err error) { fatal = err }})
		deliver(t, machine, member.NewestFormat)
		if id.Format != member.NewestFormat || fatal != nil {
			t.Errorf("%s: a supported format is recorded as %d: %v", name, id.Format, fatal)
		}
		deliver(t, machine, member.NewestFormat+1)
		if got := committedFormat(machine.State()); got != member.NewestFormat || fatal == nil {
			t.Errorf("%s: the state has format %d, and the fatal error is %v", name, got, fatal)
		}
		if _, err := loadIdentity(dir); err == nil || !strings.Contains(err.Error(), "install the version of the other nodes") {
			t.Errorf("%s: the next start returns %v", name, err)
		}
	}
}

func applyFormat(t *testing.T, machine *fsm.FSM, format uint32) {
	entry, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{{Name: formatRecord, Value: state.EncodeFormat(format)}}}})
	if err != nil {
		t.Fatal(err)
	}
	machine.ApplyBatch([]*raft.Log{{Index: uint64(format), Type: raft.LogCommand, Data: entry}})
}

func restoreFormat(t *testing.T, machine *fsm.FSM, format uint32) {
	leader, store := fsm.New(fsm.Options{}), raft.NewInmemSnapshotStore()
	applyFormat(t, leader, format)
	sink, _ := store.Create(1, uint64(format), 1, raft.Configuration{}, 0, nil)
	snapshot, err := leader.Snapshot()
	if err == nil {
		err = snapshot.Persist(sink)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, content, _ := store.Open(sink.ID())
	_ = machine.Restore(content) // the caller looks at the state
}

// oldMember has no Join, so a request to join panics.
type oldMember struct{ conclavev1.SysClient }

func (oldMember) Status(context.Context, *conclavev1.StatusRequest, ...grpc.CallOption) (*conclavev1.StatusResponse, error) {
	return &conclavev1.StatusResponse{Version: "0.6.0"}, nil
}

func TestANodeDoesNotJoinAnUnsupportedVersion(t *testing.T) {
	t.Parallel()
	if _, err := joinThrough(t.Context(), oldMember{}, "127.0.0.1:8210", nil); err == nil || !strings.Contains(err.Error(), "install 0.7.0 on all nodes first") {
		t.Errorf("the join returns %v", err)
	}
}
