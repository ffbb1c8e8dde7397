package member

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Alone returns the changes that permanently remove all other members. The state must result from
// the node's whole log.
func Alone(s *fsm.State, self string) (changes []fsm.Change, removed []string, err error) {
	put := func(path string, value []byte) {
		changes = append(changes, fsm.Change{Name: fsm.Open(path), Value: value})
	}
	for _, m := range All(s) {
		if m.Id == self {
			m.Replica = false // it is the only voter now
			b, err := proto.Marshal(m)
			if err != nil {
				return nil, nil, err
			}
			put(state.OpenMembers+m.Id, b)
			continue
		}
		b, err := proto.Marshal(&peerv1.RemovedRecord{Incarnation: m.Incarnation})
		if err != nil {
			return nil, nil, err
		}
		put(state.OpenRemoved+m.Id, b)
		put(state.OpenMembers+m.Id, nil)
		removed = append(removed, m.Id)
	}
	slices.Sort(removed)
	put(state.OpenSealed, nil)
	put(state.OpenRecovered, []byte(self))
	return changes, removed, nil
}

// endRecovery is the leader's job that does what a recovery leaves until the keys are there,
// however the node was unsealed after it.
func (s *Store) endRecovery(ctx context.Context, _ uint64) error {
	for {
		if _, recovered := s.host.State().Get(fsm.Open(state.OpenRecovered)); !recovered {
			return nil
		}
		switch err := s.EndRecovery(ctx); {
		case err == nil || ctx.Err() != nil:
			return nil
		case !fault.Is(err, fault.Sealed):
			s.host.Logger().Warn("the recovery is not finished yet", "reason", fault.Detail(err))
		}
		if !sleep.For(ctx, time.Second) {
			return nil
		}
	}
}

// EndRecovery changes the gossip key and writes the audit event. It also removes the members that a
// recovery by version 0.2.0 has missed, which read only the applied part of the log.
func (s *Store) EndRecovery(ctx context.Context) error {
	var since uint64
	revision, err := domain.Try(ctx, s.host, func(tx *state.Tx) error {
		now := s.host.State()
		recovery, recovered := now.Get(fsm.Open(state.OpenRecovered))
		if !recovered {
			return nil
		}
		since = recovery.Revision
		tx.Open(state.OpenRecovered)
		for _, m := range All(now) {
			if r, _ := now.Get(fsm.Open(state.OpenMembers + m.Id)); m.Id == s.cfg.ID || r.Revision > since {
				continue
			}
			b, err := proto.Marshal(&peerv1.RemovedRecord{Incarnation: m.Incarnation})
			if err != nil {
				return err
			}
			tx.PutOpen(state.OpenRemoved+m.Id, b)
			tx.PutOpen(state.OpenMembers+m.Id, nil)
		}
		tx.PutOpen(state.OpenRecovered, nil)
		ChangeGossipKey(tx)
		return nil
	})
	if err == domain.ErrConflict {
		if _, pending := s.host.State().Get(fsm.Open(state.OpenRecovered)); pending {
			return domain.ErrMoved
		}
		return nil // the job and the command both try, and the other one was first
	}
	if revision == 0 {
		return err
	}
	fields := []audit.Field{{Name: "node", Value: s.cfg.ID}}
	removed := fsm.Open(state.OpenRemoved)
	for name, r := range s.host.State().Scan(removed) {
		if r.Revision == since || r.Revision == revision {
			fields = append(fields, audit.Field{Name: "removed", Value: strings.TrimPrefix(string(name), string(removed))})
		}
	}
	return s.host.Note("recovered", fields...)
}

// asking bounds the question of Superseded, which holds up unsealing while a machine is down.
const asking = 2 * time.Second

// Superseded refuses while a member answers that has gone on without this node: what this one has
// is older, and there would be two clusters.
func (s *Store) Superseded(ctx context.Context) error {
	if s.cfg.Peers == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, asking)
	defer cancel()
	at := s.host.State()
	others := All(at)
	delete(others, ServerID(s.cfg.ID, s.cfg.Incarnation))
	newer := make(chan string, len(others))
	for server, m := range others {
		go func() {
			epoch, err := s.cfg.Peers.Epoch(ctx, server)
			if err != nil || epoch <= at.Epoch() {
				newer <- ""
				return
			}
			newer <- m.Id
		}()
	}
	for range others {
		if id := <-newer; id != "" {
			return fault.New(fault.Precondition, "%s was recovered without this node ('conclave operator recover' or 'init --from-snapshot') or has removed it, "+
				"so this node's data is outdated: stop it, and join it again with an empty data directory. Keep the old one, which can have lost writes and their audit log", id)
		}
	}
	return nil
}
