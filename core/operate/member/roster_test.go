package member_test

import (
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// The first release takes labels and ignores them. During an upgrade, leaders of the two versions
// would take votes and give them back in turn.
func TestLabelsCountFromFormat2(t *testing.T) {
	record, err := proto.Marshal(&peerv1.MemberRecord{Id: "n1", Incarnation: 1, Datacenter: "fra", Zone: "a"})
	if err != nil {
		t.Fatal(err)
	}
	f := fsm.New(fsm.Options{Fatal: func(err error) { t.Error(err) }})
	for i, want := range []string{"", "fraa"} {
		entry, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{
			{Name: fsm.Open(state.OpenMembers + "n1"), Value: record},
			{Name: fsm.Open(state.OpenFormat), Value: state.EncodeFormat(uint32(i + 1))},
		}}})
		if err != nil {
			t.Fatal(err)
		}
		f.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: entry})
		if m := member.Roster(f.State()); len(m) != 1 || m[0].Datacenter+m[0].Zone != want {
			t.Errorf("format %d: %+v", i+1, m)
		}
	}
}
