package core

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/backup"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/keys"
	"github.com/conclave-secrets/conclave/core/member"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/reply"
	"github.com/conclave-secrets/conclave/core/share"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/tidy"
	"github.com/conclave-secrets/conclave/core/token"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/seal"
)

// unsealPath is the one call that sealed nodes relay to their leader.
const unsealPath = "sys/unseal"

// Run keeps this node unsealed while the cluster is, and sealed when an operator orders it. The
// keys are wiped at the end.
func (c *Core) Run(ctx context.Context) error {
	defer c.lock()
	var others sync.WaitGroup
	others.Go(func() { c.quotas.Run(ctx) })
	others.Go(func() { c.readers.Run(ctx) })
	others.Go(func() { tidy.Shred(ctx, c.host) })
	others.Go(func() { c.openNamespaces(ctx) })
	others.Go(func() { c.backups.Run(ctx) })
	defer others.Wait()
	retry, tell := time.NewTimer(sleep.Rounded(250*time.Millisecond)), time.NewTicker(trail.TellEvery)
	defer tell.Stop()
	defer c.anonymous.Tell(c.cfg.Audit)
	closed := uint64(0)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.sealNow:
			c.lock()
			debug.FreeOSMemory() // it returns most of what was used
		case <-tell.C:
			c.anonymous.Tell(c.cfg.Audit)
			c.forgetClosed() // what calls that were under way have kept since
		case <-retry.C:
			retry.Reset(sleep.Rounded(250 * time.Millisecond))
			c.waiting.Check(c.node.Leader())
			c.ceremonies.RaiseAlarm()
			if !c.node.IsLeader() {
				c.namespaces.ForgetShares()
				c.ceremonies.Forget()
			}
			if r, _ := c.cfg.FSM.State().Get(fsm.Open(state.OpenShred)); r.Revision != closed {
				closed = r.Revision
				c.forgetClosed()
			}
			if c.Sealed() {
				c.askForKeys(ctx)
			} else if c.Ordered() { // by a snapshot, or while this node was taking the keys: opened did not hear of it
				c.lock()
				debug.FreeOSMemory()
			}
		}
	}
}

func (c *Core) openValue(path string) []byte {
	r, _ := c.cfg.FSM.State().Get(fsm.Open(path))
	return r.Value
}

// unlock takes the keys into memory and starts to serve.
func (c *Core) unlock(root *secret.Bytes) error {
	c.turning.Lock()
	defer c.turning.Unlock()
	if !c.Sealed() {
		root.Wipe()
		return nil
	}
	ring, err := keyring.Unwrap(root, c.cluster(), c.openValue(state.OpenKeyring))
	if err != nil {
		return err
	}
	return c.open(root, ring)
}

func (c *Core) open(root *secret.Bytes, ring *keyring.Keyring) error {
	k, deriver := keys.New(root, ring), state.NewDeriver(ring, &c.feed, c.opened)
	deriver.Keyring = func(wrapped []byte) *keyring.Keyring {
		now := k.Follow(wrapped)
		if now == nil {
			c.sealSoon() // and ask the leader for the keys
		}
		return now
	}
	if err := c.cfg.FSM.SetDeriver(c.Replication.Watching(deriver)); err != nil {
		k.Close(func() {})
		return err
	}
	if v, ok := state.From(c.cfg.FSM.State()); ok {
		c.identities.Prepare(v)
	}
	c.keys.Store(k)
	c.node.Alarm(removedAlarm, "")
	c.cfg.Logger.Info("unsealed")
	return nil
}

// opened hears of each change in the open area, from the goroutine that applies it.
func (c *Core) opened(path string, value []byte) {
	if path == state.OpenRemoved+c.cfg.ID {
		removed := new(peerv1.RemovedRecord)
		if proto.Unmarshal(value, removed) == nil && removed.Incarnation >= c.cfg.Incarnation {
			c.dismiss()
		}
	}
	if path == state.OpenSealed && value != nil {
		c.sealSoon()
	}
}

// removedAlarm is raised by a node that is no member any more.
const removedAlarm = "removed"

// dismiss forgets the keys for good, because the cluster has removed this node.
func (c *Core) dismiss() {
	if !c.dismissed.Swap(true) {
		c.node.Alarm(removedAlarm, "this node was removed from the cluster: stop it and empty its data directory except for the audit directory")
		c.sealSoon()
	}
}

// Refused forgets the keys, because the others do not take this node for a member. If they are
// wrong, their leader gives it the keys again.
func (c *Core) Refused() {
	if !c.dismissed.Load() {
		c.node.Alarm(removedAlarm, "the other nodes reject this node: if it was removed from the cluster, stop it and empty its data directory except for the audit directory")
		if !c.Sealed() {
			c.sealSoon()
		}
	}
}

// sealSoon lets Run forget the keys.
func (c *Core) sealSoon() {
	select {
	case c.sealNow <- struct{}{}:
	default:
	}
}

// lock forgets the keys, once the calls that use them are done.
func (c *Core) lock() {
	c.turning.Lock()
	defer c.turning.Unlock()
	if ceremony := c.ceremony.Swap(nil); ceremony != nil {
		ceremony.Reset()
	}
	c.namespaces.ForgetShares()
	c.ceremonies.Forget()
	k := c.keys.Load()
	if k == nil {
		return
	}
	k.Close(func() {
		c.keys.Store(nil)
		_ = c.cfg.FSM.SetDeriver(nil)
		c.keep(func(string) bool { return false })
		c.feed.Forget()
		c.quotas.Forget()
	})
	c.cfg.Logger.Info("sealed")
}

// keep forgets what was worked out from records of namespaces that are not open.
func (c *Core) keep(open func(namespace string) bool) {
	c.inlines.Keep(open)
	c.access.Keep(open)
	for _, d := range c.domains {
		if d.Keep != nil {
			d.Keep(open)
		}
	}
}

// forgetClosed drops what is kept of namespaces that were sealed or deleted.
func (c *Core) forgetClosed() {
	if v, ok := state.From(c.cfg.FSM.State()); ok {
		c.keep(func(namespace string) bool { _, open := v.In(namespace); return open })
	}
}

// Status answers without identity, also while sealed. Only an operator is told more than a client
// needs to connect.
func (c *Core) Status(ctx context.Context, r *Request) (*conclavev1.StatusResponse, error) {
	if c.cluster() == "" {
		return nil, errNoState
	}
	out := &conclavev1.StatusResponse{Version: c.cfg.Version, Initialized: true, Sealed: c.Sealed(), Leaderless: c.node.Leader() == ""}
	params, err := seal.ParseParams(c.openValue(state.OpenParams))
	if err != nil {
		return out, nil
	}
	out.Threshold = uint32(params.Threshold)
	if ceremony := c.ceremony.Load(); ceremony != nil {
		out.Progress = uint32(ceremony.Progress())
	}
	k, done, err := c.use()
	if err != nil {
		return out, nil
	}
	defer done()
	s := c.cfg.FSM.State()
	v, unsealed := state.From(s)
	if !unsealed {
		return out, nil
	}
	call := &call{core: c, keys: k, request: r, began: time.Now()}
	now := c.node.Now()
	at, err := state.Within(v, "")
	if err != nil {
		return nil, err
	}
	id, _, err := c.authenticate(at, r, now)
	if err == nil {
		call.identity = id
	}
	call.recorded.idle = err != nil || !id.May(policy.Read, "sys/status", now) // they are told what anybody is
	if !call.recorded.idle {
		out.ClusterId, out.NodeId, out.LeaderId = c.cluster(), c.cfg.ID, member.NodeID(c.node.Leader())
		c.ceremonies.RaiseAlarm() // Run may not have seen the last change yet
		out.Shares, out.Alarms = uint32(params.Shares), c.node.Alarms()
		out.Revision, out.Format = &conclavev1.Revision{Epoch: s.Epoch(), Index: s.Index()}, state.FormatOf(v)
		out.ShareChecks, out.FirstRootToken = share.Checks(v, params), token.First(v)
		out.Alarms = append(out.Alarms, hold.Alarms(v)...)
		out.Advice = backup.Advice(v)
	}
	if r.stranger() {
		return out, nil
	}
	return out, call.answer(ctx, &attempt{results: []Result{{Output: out}}}, s.Index())
}

// errNoState is the answer of a node that has just started: it learns from the leader how far its
// own log counts.
var errNoState = fault.New(fault.Unavailable, "this node has just started and has found no leader yet; "+
	"a quorum of nodes must be running. If they are permanently lost, run 'conclave operator recover' on this node")

// Unseal takes a share. Shares are gathered in the memory of the leader, wherever they are given.
func (c *Core) Unseal(ctx context.Context, r *Request) (*conclavev1.UnsealResponse, error) {
	call := &call{core: c, request: r, began: time.Now()}
	out, relayed, err := c.unseal(ctx, r)
	if relayed && !fault.Is(err, fault.Unknown) {
		return out, err // the leader has it in its audit log
	}
	call.recorded.idle = err == nil && !out.Sealed && out.Progress == 0 // anybody may tell an open cluster anything
	call.recorded.done = err == nil || fault.Is(err, fault.Unknown)
	a := &attempt{results: []Result{{Output: out, Err: err}}, err: err}
	if failed := call.answer(ctx, a, 0); failed != nil {
		return nil, failed
	}
	return out, err
}

func (c *Core) unseal(ctx context.Context, r *Request) (out *conclavev1.UnsealResponse, relayed bool, err error) {
	in, ok := r.Ops[0].Input.(*conclavev1.UnsealRequest)
	switch {
	case !ok:
		return nil, false, fault.New(fault.Invalid, "a key share is required")
	case c.cluster() == "":
		return nil, false, errNoState
	case c.node.Leader() != c.self() && !r.forwarded: // a leader that does not serve takes shares
		w, err := c.relay(ctx, r, nil)
		if err != nil {
			return nil, false, err
		}
		results, err := reply.FromWire(w, 1)
		if err == nil {
			err = results[0].Err
		}
		if err != nil {
			return nil, true, err
		}
		out, _ := results[0].Output.(*conclavev1.UnsealResponse)
		return out, true, nil
	}
	out, err = c.gather(ctx, r, in)
	return out, false, err
}

// gather adds a share to the ceremony of this leader.
func (c *Core) gather(ctx context.Context, r *Request, in *conclavev1.UnsealRequest) (*conclavev1.UnsealResponse, error) {
	_, _, _ = c.node.View(ctx) // one that was just elected may lack a rekey; if it cannot serve, it takes shares all the same
	params, err := seal.ParseParams(c.openValue(state.OpenParams))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.UnsealResponse{Threshold: uint32(params.Threshold)}
	if !c.Sealed() {
		return out, nil
	}
	before := c.ceremony.Load()
	if !before.Of(params) && c.ceremony.CompareAndSwap(before, seal.NewCeremony(c.cluster(), params)) && before != nil {
		before.Reset() // there was a rekey since
	}
	ceremony := c.ceremony.Load()
	if in.Reset_ {
		if err := c.mayReset(r); err != nil {
			return nil, err
		}
		ceremony.Reset()
		out.Sealed = true
		return out, nil
	}
	share := secret.Copy(in.Share)
	defer share.Wipe()
	progress, root, err := ceremony.Add(share)
	if repeated := errors.Is(err, seal.ErrRepeated) && r.overVaultAPI(); err != nil && !repeated { // scripts send each share to each node
		return nil, err
	}
	out.Sealed, out.Progress, out.Nonce = root == nil, uint32(progress), ceremony.Nonce()
	if root == nil {
		return out, nil
	}
	ceremony.Reset()
	if err := c.members.Superseded(ctx); err != nil {
		root.Wipe()
		return nil, err
	}
	// The order goes first: a node that is open while it stands would take no more shares.
	if err := c.liftOrder(ctx); err != nil {
		root.Wipe()
		return nil, err
	}
	if err := c.unlock(root); err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := c.ceremonies.Unsealed(ctx, params.Generation); err != nil {
		c.cfg.Logger.Warn("the key shares are not recorded as confirmed; run 'conclave operator share verify'", "reason", fault.Detail(err))
	}
	return out, nil
}

// Ordered reports whether an operator has ordered the cluster to be sealed. Shares are then
// gathered by the leader of that moment, so it had better stay the leader.
func (c *Core) Ordered() bool { return c.openValue(state.OpenSealed) != nil }

// liftOrder removes the order to be sealed, so that peers may have the keys. A later order stands.
func (c *Core) liftOrder(ctx context.Context) error {
	order, ordered := c.cfg.FSM.State().Get(state.SealOrder)
	if !ordered {
		return nil
	}
	verdict, err := c.node.Propose(ctx, fsm.Txn{
		Guards:  []fsm.Guard{{Name: state.SealOrder, Revision: order.Revision}},
		Changes: []fsm.Change{{Name: state.SealOrder}},
	})
	if err == nil && !verdict.Committed() {
		err = domain.ErrMoved
	}
	return err
}

// askForKeys asks the leader for the root key. The answer is sealed to a key of this moment and
// bound to this member.
func (c *Core) askForKeys(ctx context.Context) {
	leader := c.node.Leader()
	if leader == "" || leader == c.self() || c.cluster() == "" || c.Ordered() || c.dismissed.Load() {
		return
	}
	receiver, err := seal.NewReceiver()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request := &peerv1.HandoverRequest{PublicKey: receiver.PublicKey(), Epoch: c.cfg.FSM.State().Epoch(), Format: member.NewestFormat}
	answer, err := c.cfg.Peers.Handover(ctx, leader, request)
	if err != nil {
		c.cfg.Logger.Debug("the leader has not provided the keys yet", "reason", fault.Detail(err))
		return
	}
	root, err := receiver.Open(c.handoverInfo(c.cfg.ID, c.cfg.Incarnation, request), answer.SealedRootKey)
	if err == nil {
		err = c.unlock(root)
	}
	if err != nil {
		c.cfg.Logger.Error("the keys from the leader cannot decrypt the state", "reason", fault.Detail(err))
	}
}

func (c *Core) handoverInfo(id string, incarnation uint64, r *peerv1.HandoverRequest) []byte {
	info := fmt.Appendf(nil, "conclave handover %s %s %d ", c.cluster(), id, incarnation)
	return binary.BigEndian.AppendUint64(info, r.Epoch)
}

// Handover gives the root key to a member that has proved its identity as a peer. It is noted in
// the state before it happens, and refused while the same member is known to be unsealed already:
// then somebody has copied its disk.
func (c *Core) Handover(ctx context.Context, id string, incarnation uint64, r *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	if !c.node.IsLeader() {
		return nil, domain.ErrMoved
	}
	for _, s := range c.node.Servers() {
		if member.NodeID(s.ID) == id && s.Ready && s.Seen < member.HandoverPause {
			return nil, fault.New(fault.Denied, "the member %s is already unsealed", id)
		}
	}
	err = c.auditPeer(ctx, k, member.ServerID(id, incarnation), "sys/handover/"+id, r, func() error {
		return c.members.NoteHandover(ctx, id, incarnation, r)
	})
	if err != nil {
		return nil, err
	}
	sealed, err := k.HandOver(r.PublicKey, c.handoverInfo(id, incarnation, r))
	if err != nil {
		return nil, err
	}
	return &peerv1.HandoverResponse{SealedRootKey: sealed}, nil
}

// NextKey takes the root key of a rekey from the leader.
func (c *Core) NextKey(server string, in *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	// The proofs depend on the last rekey. If this node cannot catch up, they fail.
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, _, _ = c.node.View(ctx)
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	if server != c.node.Leader() {
		return nil, domain.ErrMoved
	}
	term, err := c.proofTerm(k)
	if err != nil {
		return nil, err
	}
	return k.Take(term, in, c.nextInfo(c.self()))
}

func (c *Core) nextInfo(server string) []byte {
	return fmt.Appendf(nil, "conclave next root key %s %s %d", c.cluster(), server, c.cfg.FSM.State().Epoch())
}

// offer gives the root key of a rekey to all members that are open.
func (c *Core) offer(ctx context.Context, root *secret.Bytes) error {
	k, done, err := c.use()
	if err != nil {
		return err
	}
	defer done()
	term, err := c.proofTerm(k)
	if err != nil {
		return err
	}
	var open []string
	for _, s := range c.node.Servers() {
		if s.Ready && s.ID != c.self() {
			open = append(open, s.ID)
		}
	}
	ctx, stop := k.Until(ctx) // or nobody could seal the node meanwhile
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return k.Offer(ctx, term, root, open, c.nextInfo, c.cfg.Peers.NextKey)
}

// openNamespaces reads the records of namespaces that have their keys again, piece by piece, while
// the log goes on.
func (c *Core) openNamespaces(ctx context.Context) {
	for sleep.About(ctx, 250*time.Millisecond) {
		for ctx.Err() == nil {
			if v, ok := state.From(c.cfg.FSM.State()); !ok || v.Complete() {
				break
			}
			c.cfg.FSM.Continue()
		}
	}
}
