// Package unseal seals and unseals a node. It holds the keys of an unsealed node, collects key
// shares on the leader, and passes the root key between nodes.
package unseal

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/keyholder"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Unsealer seals and unseals one node. Make it with New.
type Unsealer struct {
	host domain.Host
	cfg  Config

	keys atomic.Pointer[Keys]
	// turning is held while the node goes from sealed to unsealed or back.
	turning  sync.Mutex
	ceremony atomic.Pointer[seal.Ceremony]
	sealNow  chan struct{}
	// dismissed says that this node is no member any more.
	dismissed atomic.Bool
	// opening is held to unseal with shares or a seal, and to make a primary wait for its follower.
	opening sync.Mutex
	// leaderSealed is since when the leader has responded that it has no keys either, or nil.
	leaderSealed atomic.Pointer[time.Time]
}

// Config identifies the node and connects the Unsealer to the rest of core.
type Config struct {
	ID          string
	Incarnation uint64
	FSM         *fsm.FSM
	Feed        *state.Feed
	Peers       Peers
	Members     *member.Store
	// LeastTerm returns the oldest key term that is not retired.
	LeastTerm func(*state.View) (uint32, error)
	// Watching wraps the deriver that decrypts the state.
	Watching func(fsm.Deriver) fsm.Deriver
	// AuditPeer runs do for another node and writes the audit records.
	AuditPeer func(ctx context.Context, k *Keys, server, path string, in proto.Message, do func() error) error
	// AwaitFollower returns once a paired primary has asked its follower after an unseal.
	AwaitFollower func(context.Context)
	// SharesConfirmed records which shares have unsealed the cluster.
	SharesConfirmed func(context.Context, seal.Params, keyholder.Log, seal.Tally) error
	// Admit returns an error for a state that is older than the node's checkpoint file.
	Admit func(*fsm.State) error
	// BeforeRekey gets the next root key before this node confirms that it has it.
	BeforeRekey func(ctx context.Context, next *secret.Bytes)
	// ForgetShares wipes the shares that other ceremonies have collected.
	ForgetShares func()
	// OnUnseal runs before the first request is served. OnSeal runs after the last one.
	OnUnseal func(*state.View)
	OnSeal   func()
}

// Peers carries root keys between nodes.
type Peers interface {
	Handover(ctx context.Context, server string, request *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error)
	NextKey(ctx context.Context, server string, request *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error)
}

// Caller describes the sender of a key share.
type Caller struct {
	// MayReset returns an error unless the caller may discard the shares submitted so far.
	MayReset func() error
	// MayRepeat makes a repeated share a no-op instead of an error.
	MayRepeat bool
}

// New returns the Unsealer of a sealed node.
func New(host domain.Host, cfg Config) *Unsealer {
	return &Unsealer{host: host, cfg: cfg, sealNow: make(chan struct{}, 1)}
}

// Keys returns the keys, or nil on a sealed node. The caller must be between Use and its done.
func (u *Unsealer) Keys() *Keys { return u.keys.Load() }

// Sealed reports whether this node lacks the keys, or has them only for requests in progress.
func (u *Unsealer) Sealed() bool { return u.keys.Load().Closed() }

// Removed reports whether the cluster has removed this node.
func (u *Unsealer) Removed() bool { return u.dismissed.Load() }

// Use keeps the keys in memory until the caller calls done.
func (u *Unsealer) Use() (k *Keys, done func(), err error) {
	k = u.keys.Load()
	if done, ok := k.Use(); ok && !u.dismissed.Load() {
		return k, done, nil
	} else if ok {
		done()
	}
	return nil, nil, state.ErrSealed
}

// Progress returns the numbers of the shares submitted so far, and the nonce of the attempt.
func (u *Unsealer) Progress() (shares []int, nonce string) {
	if ceremony := u.ceremony.Load(); ceremony != nil {
		return ceremony.Shares(), ceremony.Nonce()
	}
	return nil, ""
}

// SealRequests signals that the receiver must call Seal.
func (u *Unsealer) SealRequests() <-chan struct{} { return u.sealNow }

func (u *Unsealer) cluster() string { return state.Cluster(u.cfg.FSM.State()) }

func (u *Unsealer) openValue(path string) []byte {
	r, _ := u.cfg.FSM.State().Get(fsm.Open(path))
	return r.Value
}

// unlock takes the keys into memory and starts to serve.
func (u *Unsealer) unlock(root *secret.Bytes) error {
	u.turning.Lock()
	defer u.turning.Unlock()
	if !u.Sealed() {
		root.Wipe()
		return nil
	}
	ring, err := keyring.Unwrap(root, u.cluster(), u.openValue(state.OpenKeyring))
	if err != nil {
		return err
	}
	return u.Open(root, ring)
}

func (u *Unsealer) Open(root *secret.Bytes, ring *keyring.Keyring) error {
	k, deriver := newKeys(root, ring), state.NewDeriver(ring, u.cfg.Feed, u.observe)
	deriver.Keyring = func(wrapped []byte) *keyring.Keyring {
		now := k.Follow(wrapped)
		if now == nil {
			u.sealSoon() // and ask the leader for the keys
		}
		return now
	}
	if err := u.cfg.FSM.SetDeriver(u.cfg.Watching(deriver)); err != nil {
		k.Close(func() {})
		return err
	}
	if v, ok := state.From(u.cfg.FSM.State()); ok {
		u.cfg.OnUnseal(v)
	}
	u.keys.Store(k)
	u.leaderSealed.Store(nil)
	u.host.Node().Alarm(removedAlarm, "")
	u.host.Logger().Info("unsealed")
	return nil
}

// observe hears of each change in the open area, from the goroutine that applies it.
func (u *Unsealer) observe(path string, value []byte) {
	if path == state.OpenRemoved+u.cfg.ID {
		removed := new(peerv1.RemovedRecord)
		if proto.Unmarshal(value, removed) == nil && removed.Incarnation >= u.cfg.Incarnation {
			u.dismiss()
		}
	}
	if path == state.OpenSealed && value != nil {
		u.sealSoon()
	}
}

// removedAlarm is raised by a node that is no member any more. It names the node, because the
// status of other nodes shows the alarms of a leader that has just been removed.
const removedAlarm = "removed"

// dismiss forgets the keys permanently, because the cluster has removed this node.
func (u *Unsealer) dismiss() {
	if !u.dismissed.Swap(true) {
		u.host.Node().Alarm(removedAlarm, u.cfg.ID+" was removed from the cluster: stop it and empty its data directory except for the audit directory")
		u.sealSoon()
	}
}

// Refused forgets the keys, because the others do not take this node for a member. If they are
// wrong, their leader gives it the keys again.
func (u *Unsealer) Refused() {
	if !u.dismissed.Load() {
		u.host.Node().Alarm(removedAlarm, "the other nodes reject "+u.cfg.ID+": if it was removed from the cluster, stop it and empty its data directory except for the audit directory")
		if !u.Sealed() {
			u.sealSoon()
		}
	}
}

// sealSoon asks the receiver of SealRequests to seal the node.
func (u *Unsealer) sealSoon() {
	select {
	case u.sealNow <- struct{}{}:
	default:
	}
}

// Seal forgets the keys, once the calls that use them are done.
func (u *Unsealer) Seal() {
	u.turning.Lock()
	defer u.turning.Unlock()
	defer func() {
		select {
		case <-u.sealNow: // it was for these keys, and must not undo the next unseal
		default:
		}
	}()
	if ceremony := u.ceremony.Swap(nil); ceremony != nil {
		ceremony.Reset()
	}
	u.cfg.ForgetShares()
	k := u.keys.Load()
	if k == nil {
		return
	}
	k.Close(func() {
		u.keys.Store(nil)
		_ = u.cfg.FSM.SetDeriver(nil)
		u.cfg.OnSeal()
	})
	u.host.Logger().Info("sealed")
}

// AddShare adds a share to the ceremony of this leader.
func (u *Unsealer) AddShare(ctx context.Context, in *conclavev1.UnsealRequest, caller Caller) (*conclavev1.UnsealResponse, error) {
	_, _, _ = u.host.Node().View(ctx) // one that was just elected may lack a rekey; if it cannot serve, it takes shares all the same
	params, err := seal.ParseParams(u.openValue(state.OpenParams))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.UnsealResponse{Threshold: uint32(params.Threshold)}
	if !u.Sealed() {
		return out, nil
	}
	before := u.ceremony.Load()
	if !before.Of(params) && u.ceremony.CompareAndSwap(before, seal.NewCeremony(u.cluster(), params)) && before != nil {
		before.Reset() // there was a rekey since
	}
	ceremony := u.ceremony.Load()
	if in.Reset_ {
		if err := caller.MayReset(); err != nil {
			return nil, err
		}
		ceremony.Reset()
		out.Sealed = true
		return out, nil
	}
	share := secret.Copy(in.Share)
	defer share.Wipe()
	tally, root, err := ceremony.Add(share)
	if repeated := errors.Is(err, seal.ErrRepeated) && caller.MayRepeat; err != nil && !repeated { // scripts send each share to each node
		return nil, err
	}
	log := keyholder.Log{Host: u.host, Ceremony: "unseal"}
	if err == nil {
		_ = log.NoteSubmitted(tally) // one node's full disk must not keep the cluster sealed; the response's record reports it
	}
	out.Sealed, out.Progress, out.Nonce = root == nil, uint32(len(tally.Shares)), ceremony.Nonce()
	if root == nil {
		return out, nil
	}
	ceremony.Reset()
	if err := u.cfg.Members.Superseded(ctx); err != nil {
		root.Wipe()
		return nil, err
	}
	if err := u.openByShares(ctx, root); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := u.cfg.SharesConfirmed(ctx, params, log, tally); err != nil {
		u.host.Logger().Warn("the key shares are not recorded as confirmed; run 'conclave operator share verify'", "reason", fault.Detail(err))
	}
	u.cfg.AwaitFollower(ctx)
	return out, nil
}

// openByShares unseals the node, and lifts what only the key holders may lift.
func (u *Unsealer) openByShares(ctx context.Context, root *secret.Bytes) error {
	u.opening.Lock()
	defer u.opening.Unlock()
	// The order goes before the keys: a node that is open while it stands would take no more
	// shares.
	err := u.cfg.Members.MoveSelfByShares(ctx)
	if err == nil {
		err = u.beginColdWait(ctx)
	}
	if err == nil {
		err = u.liftOrder(ctx)
	}
	if err != nil {
		root.Wipe()
		return err
	}
	return u.unlock(root)
}

// Ordered reports whether an operator has ordered the cluster to be sealed. Shares are then
// gathered by the leader of that moment, so it had better stay the leader.
func (u *Unsealer) Ordered() bool { return u.openValue(state.OpenSealed) != nil }

// SealCluster commits the order to be sealed, unless there already is one.
func (u *Unsealer) SealCluster(ctx context.Context, now time.Time) error {
	when, err := proto.Marshal(timestamppb.New(now))
	if err != nil {
		return err
	}
	return domain.SwapOpen(ctx, u.host, state.OpenSealed, 0, when)
}

// liftOrder removes the order to be sealed, so that peers may have the keys. A later order stands.
func (u *Unsealer) liftOrder(ctx context.Context) error {
	order, ordered := u.cfg.FSM.State().Get(state.SealOrder)
	if !ordered {
		return nil
	}
	return domain.SwapOpen(ctx, u.host, state.OpenSealed, order.Revision, nil)
}
