package unseal

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// RequestKeys asks the leader for the root key. The answer is sealed to a key of this moment and
// bound to this member.
func (u *Unsealer) RequestKeys(ctx context.Context) {
	leader := u.host.Node().Leader()
	if leader == "" || leader == u.host.Self() || u.cluster() == "" || u.Ordered() || u.dismissed.Load() {
		u.leaderSealed.Store(nil)
		return
	}
	receiver, err := seal.NewReceiver()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request := &peerv1.HandoverRequest{PublicKey: receiver.PublicKey(), Epoch: u.cfg.FSM.State().Epoch(), Format: member.OwnFormat()}
	answer, err := u.cfg.Peers.Handover(ctx, leader, request)
	if fault.Is(err, fault.Sealed) {
		u.leaderSealed.CompareAndSwap(nil, new(time.Now()))
	} else {
		u.leaderSealed.Store(nil)
	}
	if err != nil {
		u.host.Logger().Debug("the leader has not provided the keys yet", "reason", fault.Detail(err))
		return
	}
	root, err := receiver.Open(u.handoverInfo(u.cfg.ID, u.cfg.Incarnation, request), answer.SealedRootKey)
	if err == nil {
		err = u.unlock(root)
	}
	if err != nil {
		u.host.Logger().Error("the keys from the leader cannot decrypt the state", "reason", fault.Detail(err))
	}
}

func (u *Unsealer) handoverInfo(id string, incarnation uint64, r *peerv1.HandoverRequest) []byte {
	info := fmt.Appendf(nil, "conclave handover %s %s %d ", u.cluster(), id, incarnation)
	return binary.BigEndian.AppendUint64(info, r.Epoch)
}

// Handover gives the root key to a member that has proved its identity as a peer. It is noted in
// the state before it happens, and refused while the same member is known to be unsealed already:
// then somebody has copied its disk.
func (u *Unsealer) Handover(ctx context.Context, id string, incarnation uint64, r *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	k, done, err := u.Use()
	if err != nil && (!u.host.Node().IsLeader() || u.canHandOver()) { // the member must not take this for a cold start
		return nil, domain.ErrMoved
	}
	if err != nil {
		return nil, err
	}
	defer done()
	if !u.host.Node().IsLeader() {
		return nil, domain.ErrMoved
	}
	for _, s := range u.host.Node().Servers() {
		if member.NodeID(s.ID) == id && (s.Ready || s.Unavailable) && s.Seen < member.HandoverPause {
			return nil, fault.New(fault.Denied, "the member %s is already unsealed", id)
		}
	}
	err = u.cfg.AuditPeer(ctx, k, member.ServerID(id, incarnation), "sys/handover/"+id, r, func() error {
		return u.cfg.Members.NoteHandover(ctx, id, incarnation, r)
	})
	if err != nil {
		return nil, err
	}
	sealed, err := k.HandOver(r.PublicKey, u.handoverInfo(id, incarnation, r))
	if err != nil {
		return nil, err
	}
	return &peerv1.HandoverResponse{SealedRootKey: sealed}, nil
}

// NextKey takes the root key of a rekey from the leader.
func (u *Unsealer) NextKey(server string, in *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	// The proofs depend on the last rekey. If this node cannot catch up, they fail.
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, _, _ = u.host.Node().View(ctx)
	k, done, err := u.Use()
	if err != nil {
		return nil, err
	}
	defer done()
	if server != u.host.Node().Leader() {
		return nil, domain.ErrMoved
	}
	term, err := u.ProofTerm(k)
	if err != nil {
		return nil, err
	}
	return k.Take(term, in, u.nextInfo(u.host.Self()), func(root *secret.Bytes) {
		ctx, stop := k.Until(context.Background())
		defer stop()
		u.cfg.BeforeRekey(ctx, root)
	})
}

func (u *Unsealer) nextInfo(server string) []byte {
	return fmt.Appendf(nil, "conclave next root key %s %s %d", u.cluster(), server, u.cfg.FSM.State().Epoch())
}

// Offer gives the root key of a rekey to all members that are open.
func (u *Unsealer) Offer(ctx context.Context, root *secret.Bytes) error {
	k, done, err := u.Use()
	if err != nil {
		return err
	}
	defer done()
	term, err := u.ProofTerm(k)
	if err != nil {
		return err
	}
	var open []string
	for _, s := range u.host.Node().Servers() {
		if s.Ready && s.ID != u.host.Self() {
			open = append(open, s.ID)
		}
	}
	ctx, stop := k.Until(ctx) // or nobody could seal the node meanwhile
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var own sync.WaitGroup
	defer own.Wait()
	own.Go(func() { u.cfg.BeforeRekey(ctx, root) })
	return k.Offer(ctx, term, root, open, u.nextInfo, u.cfg.Peers.NextKey)
}

// ProofTerm returns the key term for proofs between nodes. It is 0, the permanent key, until a term
// is retired.
func (u *Unsealer) ProofTerm(k *Keys) (uint32, error) {
	if k.Term() == 1 {
		return 0, nil
	}
	v, ok := state.From(u.cfg.FSM.State())
	if !ok {
		return 0, state.ErrSealed
	}
	least, err := u.cfg.LeastTerm(v)
	return min(least, k.Term()), err
}
