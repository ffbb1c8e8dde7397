package wire_test

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

type noFSM struct{}

func (noFSM) Apply(*raft.Log) any                 { return nil }
func (noFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("none") }
func (noFSM) Restore(r io.ReadCloser) error       { return r.Close() }

// lead starts a Raft node over a, whose fellow members b and c the test plays, and waits until it
// leads. Member b asks it to start the election, so the timeouts can outlast any stall of the
// machine.
func lead(t *testing.T, a, b *wire.Transport) (*raft.Raft, *raft.InmemStore) {
	t.Helper()
	config := raft.DefaultConfig()
	config.LocalID, config.Logger = "a", hclog.NewNullLogger()
	config.HeartbeatTimeout, config.ElectionTimeout, config.LeaderLeaseTimeout = time.Hour, time.Hour, time.Hour
	logs, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	var members raft.Configuration
	for _, id := range []string{"a", "b", "c"} {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	if err := raft.BootstrapCluster(config, logs, logs, snapshots, a, members); err != nil {
		t.Fatal(err)
	}
	node, err := raft.NewRaft(config, noFSM{}, logs, logs, snapshots, a)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = a.Close()
		ended := make(chan error, 1)
		go func() { ended <- node.Shutdown().Error() }()
		select {
		case <-ended:
		case <-time.After(20 * time.Second):
			t.Error("Raft does not end")
		}
	})
	if err := b.TimeoutNow("a", "a", &raft.TimeoutNowRequest{RPCHeader: header("b")}, new(raft.TimeoutNowResponse)); err != nil {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error { return node.Apply([]byte("honest"), time.Minute).Error() })
	return node, logs
}

// A leader that has just heard of its successor must not write an entry in the successor's term:
// the successor may have another entry at that place in the same term, and nothing would ever
// notice (hashicorp/raft#695).
func TestDeposedLeaderForgesNothing(t *testing.T) {
	t.Parallel()
	for range 10 {
		t.Run("", forge)
	}
}

func forge(t *testing.T) {
	n := wiretest.New()
	a, b, c := join(t, n, "a"), join(t, n, "b"), join(t, n, "c")
	var gone atomic.Bool // b and c follow b now
	follow := func(rpc raft.RPC) {
		if gone.Load() {
			rpc.Respond(nil, errors.New("partitioned"))
			return
		}
		reply(b, rpc)
	}
	play(t, b, follow)
	play(t, c, follow)

	node, logs := lead(t, a, b)
	gone.Store(true)
	next := node.CurrentTerm() + 1
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: header("b"), Term: next}
	if err := b.AppendEntries("a", "a", heartbeat, new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	if err := node.Apply([]byte("forged"), time.Minute).Error(); err == nil {
		t.Error("a deposed leader acknowledged a write")
	}
	last, _ := logs.LastIndex()
	for i := uint64(1); i <= last; i++ {
		var entry raft.Log
		if err := logs.GetLog(i, &entry); err == nil && entry.Term >= next {
			t.Errorf("the leader of term %d wrote entry %d in term %d", next-1, i, entry.Term)
		}
	}
}

// A follower that refuses now and then, as one with a slow disk does, must get all entries in the
// end without a new election (hashicorp/raft#612). Raft's pipeline waits behind an answer that
// nobody takes, so the transport offers none.
func TestRefusingFollowerCatchesUp(t *testing.T) {
	t.Parallel()
	n := wiretest.New()
	a, b, c := join(t, n, "a"), join(t, n, "b"), join(t, n, "c")
	play(t, b, func(rpc raft.RPC) { reply(b, rpc) })
	var newest atomic.Uint64
	var calm atomic.Bool
	applied, count := make(chan struct{}), 0
	play(t, c, func(rpc raft.RPC) {
		req, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if count++; ok && len(req.Entries) > 0 {
			if count%5 == 0 && !calm.Load() {
				for range 3 { // a pipeline blocks only if more entries wait behind the rejected ones
					<-applied
				}
				rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header("c"), Term: req.Term, NoRetryBackoff: true}, nil)
				return
			}
			newest.Store(req.Entries[len(req.Entries)-1].Index)
		}
		reply(c, rpc)
	})
	node, _ := lead(t, a, b)
	var err error
	for i := 0; i < 3000 && err == nil; i++ {
		err = node.Apply([]byte("x"), time.Minute).Error()
		select {
		case applied <- struct{}{}:
		default:
		}
	}
	calm.Store(true)
	close(applied)
	if err != nil {
		t.Fatal(err)
	}
	testwait.Within(t, 20*time.Second, func() error {
		if got, want := newest.Load(), node.LastIndex(); got != want {
			return fmt.Errorf("the follower has %d of %d entries", got, want)
		}
		return nil
	})
}
