package member

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// askingHost has one member for each of its responders.
type askingHost struct {
	domain.Host
	state      *fsm.State
	responders map[string]func(context.Context) (proto.Message, error)
}

func (h askingHost) State() *fsm.State { return h.state }

func (h askingHost) Ask(ctx context.Context, server string, _ proto.Message) (proto.Message, error) {
	return h.responders[NodeID(server)](ctx)
}

func newAskingHost(t *testing.T) askingHost {
	respond := func(m proto.Message, err error) func(context.Context) (proto.Message, error) {
		return func(ctx context.Context) (proto.Message, error) { return m, errors.Join(err, ctx.Err()) }
	}
	h := askingHost{responders: map[string]func(context.Context) (proto.Message, error){
		"a-hangs": func(ctx context.Context) (proto.Message, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
		"b-works":          respond(&peerv1.UsageReceipt{Stored: true}, nil),
		"c-sealed":         respond(nil, state.ErrSealed),
		"d-unknown-query":  respond(nil, fault.New(fault.Invalid, "unknown type")),
		"e-other-response": respond(new(peerv1.UsageFlush), nil),
		"f-down":           respond(nil, fault.New(fault.Unavailable, "cannot reach 192.0.2.1")),
	}}
	var txn fsm.Txn
	for node := range h.responders {
		record, err := proto.Marshal(&peerv1.MemberRecord{Id: node, Incarnation: 1})
		if err != nil {
			t.Fatal(err)
		}
		txn.Changes = append(txn.Changes, fsm.Change{Name: fsm.Open(state.OpenMembers + node), Value: record})
	}
	data, err := fsm.Encode([]fsm.Txn{txn})
	if err != nil {
		t.Fatal(err)
	}
	machine := fsm.New(fsm.Options{})
	machine.Apply(&raft.Log{Index: 1, Type: raft.LogCommand, Data: data})
	h.state = machine.State()
	return h
}

func TestAskAllHasAReplyForEveryMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failures []Failure
		began := time.Now()
		for _, reply := range AskAll[*peerv1.UsageReceipt](t.Context(), newAskingHost(t), time.Minute, new(peerv1.UsageFlush)) {
			failures = append(failures, reply.Failure)
			if reply.Response.GetStored() != (reply.Node == "b-works") || reply.Received.After(began) != (reply.Node == "a-hangs") {
				t.Errorf("unexpected reply %+v", reply)
			}
		}
		if want := []Failure{Unreachable, "", Sealed, TooOld, TooOld, Unreachable}; !slices.Equal(failures, want) {
			t.Errorf("the failures are %q, want %q", failures, want)
		}
	})
}

func TestAskEachSkipsMembersWithoutAQuery(t *testing.T) {
	t.Parallel()
	queries := map[string]proto.Message{"b-works.1": new(peerv1.UsageFlush)}
	replies := AskEach[*peerv1.UsageReceipt](t.Context(), newAskingHost(t), time.Minute, func(server string) proto.Message { return queries[server] })
	if len(replies) != 1 || replies[0].Server != "b-works.1" {
		t.Errorf("the replies are %+v", replies)
	}
}
