package core

import (
	"cmp"
	"context"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/lostwrites"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// RestoreSnapshot verifies a snapshot or restores from it. The request is a write to
// snapshot.RestorePath. Any node verifies; a restore goes to the leader.
func (c *Core) RestoreSnapshot(ctx context.Context, r *Request, in *snapshot.Request) (*conclavev1.RestoreSnapshotResponse, error) {
	r.Approval = approval.Options{} // an approver could not see the snapshot
	if r.Namespace != "" {          // it is the scope, and the route is in the root namespace
		in.Namespace, r.Namespace = strings.TrimSuffix(r.Namespace+"/"+in.Namespace, "/"), ""
	}
	if !in.Verify && !c.node.IsLeader() && !r.forwarded {
		if out, o, err := c.relayRestore(ctx, r, in); o != outcomeBecameLeader {
			return out, err
		}
	}
	caller, unidentified := c.identify(ctx, r) // first, because the permit can use up the token
	results, err := c.permitRestore(ctx, r, in)
	if err = cmp.Or(err, unidentified); err != nil {
		return nil, err
	}
	if !in.Verify && !c.node.IsLeader() {
		return nil, domain.ErrMoved
	}
	if _, _, err := c.node.View(ctx); err != nil { // a follower compares with the newest state, too
		return nil, err
	}
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	ctx, stop := k.Until(ctx)
	defer stop()
	done()
	in.By, in.Caller, in.Remote = results[0].Output.(*conclavev1.SnapshotPermit).Name, caller, r.Remote
	in.Do = c.sender(r)
	return c.snapshots.Restore(ctx, in)
}

// sender returns a function that sends further requests with the credentials of r.
func (c *Core) sender(r *Request) lostwrites.Sender {
	return func(ctx context.Context, namespace string, verb engine.Verb, path string, input proto.Message, instead func(*state.Tx) error) (proto.Message, error) {
		as := *r
		as.ID, as.IdempotencyKey, as.Namespace, as.standing = state.NewID(), "", strings.Trim(r.Namespace+"/"+namespace, "/"), true
		as.Ops, as.WrapTTL = []Op{{Verb: verb, Path: path, Input: input}}, 0
		as.instead, as.forwarded = instead, r.forwarded || instead != nil // another node would run the route
		results, _, err := c.Do(ctx, &as)
		if err != nil {
			return nil, err
		}
		return results[0].Output, nil
	}
}

// senderFor is sender for the caller of a built-in route.
func (c *Core) senderFor(called access.Called, remote netip.Addr) lostwrites.Sender {
	r := &Request{Edge: "replay", Token: called.Token, Certificate: called.Certificate}
	if remote.IsValid() {
		r.Remote = netip.AddrPortFrom(remote, 0).String()
	}
	return c.sender(r)
}

// identify authenticates the caller of a request in the root namespace, without auditing or
// charging it.
func (c *Core) identify(ctx context.Context, r *Request) (*access.Caller, error) {
	call := &call{core: c, request: r, began: time.Now()}
	for {
		if _, _, err := c.node.View(ctx); err != nil {
			return nil, err
		}
		err := domain.Read(c.host, func(root *state.View) error {
			at, err := state.Within(root, "")
			if err == nil {
				call.identity, _, err = call.authenticate(ctx, at, c.node.Now())
			}
			return err
		})
		if !call.notePending(err) {
			return call.identity, err
		}
		if err := call.resolvePending(ctx); err != nil {
			return nil, err
		}
	}
}

// permitRestore authorizes a request. The permission to restore includes that to verify.
func (c *Core) permitRestore(ctx context.Context, r *Request, in *snapshot.Request) ([]Result, error) {
	if !in.OnlyVerifies() {
		results, _, err := c.Do(ctx, r)
		return results, err
	}
	verify := *r
	verify.Ops = []Op{{Verb: engine.Write, Path: snapshot.VerifyPath, Input: new(conclavev1.Nothing)}}
	results, _, err := c.Do(ctx, &verify)
	if fault.Is(err, fault.Denied) {
		r.ID = state.NewID()
		if results, _, again := c.Do(ctx, r); again == nil {
			return results, nil
		}
	}
	return results, err
}

// relayRestore has the leader run a restore, unless this node turns out to lead.
func (c *Core) relayRestore(ctx context.Context, r *Request, in *snapshot.Request) (out *conclavev1.RestoreSnapshotResponse, o outcome, err error) {
	began := time.Now()
	var w *peerv1.ForwardResponse
	c.snapshots.Offer(in.Archive, func(upload string) {
		k, done, sealed := c.use()
		if err = sealed; err != nil {
			return
		}
		defer done()
		relayed, op := *r, r.Ops[0]
		op.Input = &peerv1.RelayedRestore{Server: c.host.Self(), Upload: upload, Request: in.Message()}
		relayed.Ops = []Op{op}
		w, o, err = c.relayOrAwaitLeader(ctx, &relayed, k)
	})
	switch here := (&call{core: c, request: r, began: began}); {
	case o == outcomeBecameLeader:
		return nil, outcomeBecameLeader, nil
	case fault.Is(err, fault.Unknown):
		return nil, outcomeDone, here.unknown(ctx, err)
	case err != nil:
		return nil, outcomeDone, here.reject(ctx, err)
	case w.Results[0].ErrorKind != "":
		return nil, outcomeDone, decodeError(w.Results[0])
	}
	out = new(conclavev1.RestoreSnapshotResponse)
	return out, outcomeDone, w.Results[0].Output.UnmarshalTo(out)
}

// restoreRelayed is the leader's side of relayRestore.
func (c *Core) restoreRelayed(ctx context.Context, r *Request, in *peerv1.RelayedRestore) Result {
	r.Ops[0].Input = new(conclavev1.Nothing)
	file := snapshot.Fetch(in.Upload, func(m proto.Message) (proto.Message, error) { return c.host.Ask(ctx, in.Server, m) })
	out, err := c.RestoreSnapshot(ctx, r, snapshot.NewRequest(in.Request, file))
	if err != nil {
		return Result{Err: err}
	}
	return Result{Output: out}
}

// ring returns a copy of the keyring. The caller wipes it.
func (c *Core) ring() (*keyring.Keyring, error) {
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	return k.Ring(), nil
}

// NoteRestore writes the audit event of a node that continues a cluster from its snapshot.
func (c *Core) NoteRestore(cluster string, saved time.Time, operator *conclavev1.Certificate) error {
	return c.host.Note("snapshot/restored", audit.Field{Name: "cluster", Value: cluster}, audit.Field{Name: "made", Value: saved.UTC().Format(time.RFC3339)},
		audit.Field{Name: "node", Value: c.cfg.ID}, audit.Field{Name: "operator_serial", Value: operator.Serial})
}
