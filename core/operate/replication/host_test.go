package replication

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/precedence"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/fsm"
)

// fakeHost is an unsealed cluster of one node, without a log on disk.
type fakeHost struct {
	domain.Host
	*fsm.FSM
	index uint64
	// failAt is the index at which one proposal fails.
	failAt uint64
}

var errLost = errors.New("the leadership is lost")

func newStore(t *testing.T, ring *keyring.Keyring, set func(*peerv1.PairRecord)) (*Store, *fakeHost) {
	t.Helper()
	h := &fakeHost{FSM: fsm.New(fsm.Options{})}
	check(t, h.SetDeriver(state.NewDeriver(ring, new(state.Feed), func(string, []byte) {})))
	s := &Store{host: h}
	check(t, s.change(t.Context(), func(_ *state.Tx, r *peerv1.PairRecord) error {
		set(r)
		return nil
	}))
	return s, h
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (h *fakeHost) State() *fsm.State               { return h.FSM.State() }
func (h *fakeHost) Node() domain.Node               { return fakeNode{host: h} }
func (*fakeHost) Logger() *slog.Logger              { return slog.New(slog.DiscardHandler) }
func (*fakeHost) Use() (func(), error)              { return func() {}, nil }
func (*fakeHost) Note(string, ...audit.Field) error { return nil }
func (h *fakeHost) View() (*state.View, error)      { return h.view(), nil }

func (*fakeHost) Writer() precedence.Writer { return new(precedence.Queue).Writer() }

func (h *fakeHost) view() *state.View {
	v, _ := state.From(h.State())
	return v
}

type fakeNode struct {
	domain.Node
	host *fakeHost
}

func (fakeNode) Now() time.Time { return time.Now() }
func (fakeNode) IsLeader() bool { return true }
func (fakeNode) Leader() string { return "n1.1" }

func (n fakeNode) Propose(_ context.Context, txn fsm.Txn) (verdict fsm.Verdict, err error) {
	h := n.host
	if h.index++; h.index == h.failAt {
		return verdict, errLost
	}
	data, err := fsm.Encode([]fsm.Txn{txn})
	if err != nil {
		return verdict, err
	}
	return h.Apply(&raft.Log{Index: h.index, Type: raft.LogCommand, Data: data}).([]fsm.Verdict)[0], nil
}
