package core

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// forward sends the whole request to the leader, which judges it from the start. The leader writes
// the audit records; this node does so only when the request certainly did not reach it, and notes
// an unknown outcome otherwise.
func (c *call) forward(ctx context.Context) outcome {
	if c.request.forwarded {
		return c.complete(nil, c.reject(ctx, domain.ErrMoved))
	}
	c.request.charged = c.charged // a read that turns out to be the leader's was computed here
	defer c.borrowSlot()()
	w, o, err := c.core.relayOrAwaitLeader(ctx, c.request, c.keys)
	switch {
	case o == outcomeBecameLeader:
		return outcomeBecameLeader
	case fault.Is(err, fault.Unknown):
		return c.complete(nil, c.unknown(ctx, err))
	case err != nil:
		return c.complete(nil, c.reject(ctx, err))
	}
	for i, r := range w.Results[:min(len(w.Results), len(c.request.Ops))] {
		c.request.Ops[i].Mount = r.MountType
	}
	c.leader = w.ApiAddress
	if r := w.Results[0]; len(w.Results) == 1 && r.ErrorKind != "" {
		return c.complete(nil, decodeError(r))
	}
	return c.complete(decodeResults(w, len(c.request.Ops)))
}

func (c *call) unknown(ctx context.Context, err error) error {
	c.recorded.tookEffect = true
	r := c.record(&c.recorded.records[0], 0)
	r.Kind, r.Time, r.ID = audit.RelayUnknown, time.Now(), c.request.ID
	p, failed := c.core.cfg.Audit.Append(trail.Redact(r))
	if failed == nil {
		failed = c.core.cfg.Audit.Written(context.WithoutCancel(ctx), p)
	}
	return cmp.Or(c.auditError(failed), err)
}

// relayOrAwaitLeader sends a request to the leader. If no leader has received it, it waits for one
// and tries once more.
func (c *Core) relayOrAwaitLeader(ctx context.Context, r *Request, k *unseal.Keys) (*peerv1.ForwardResponse, outcome, error) {
	w, err := c.relay(ctx, r, k)
	if !fault.Is(err, fault.Unavailable) {
		return w, outcomeDone, err
	}
	if _, _, failed := c.node.View(ctx); failed != nil {
		return nil, outcomeDone, err
	}
	if c.node.IsLeader() {
		return nil, outcomeBecameLeader, nil
	}
	w, err = c.relay(ctx, r, k)
	return w, outcomeDone, err
}

// relay sends a request to the leader. Keys are nil for what a sealed node relays.
func (c *Core) relay(ctx context.Context, r *Request, k *unseal.Keys) (*peerv1.ForwardResponse, error) {
	leader := c.node.Leader()
	if leader == "" || leader == c.host.Self() {
		return nil, fault.New(fault.Unavailable, "the cluster has no leader; a quorum of its nodes must be running")
	}
	if r.Ops[0].Path != "sys/leader" { // that is answered by who leads no more
		var done func()
		ctx, done = c.waiting.For(ctx, leader)
		defer done()
	}
	return c.send(ctx, leader, r, k)
}

// sealGrace is how long a node that is being sealed still waits for forwarded requests. One of them
// may be the request that seals it, whose entry arrives before its response. Without a limit, a
// hung leader would keep the keys in memory.
const sealGrace = 5 * time.Second

// send brings a member a request.
func (c *Core) send(ctx context.Context, server string, r *Request, k *unseal.Keys) (*peerv1.ForwardResponse, error) {
	wire := &peerv1.Call{
		Introduce: r.register, Mfa: r.MFA,
		Id: r.ID, Edge: r.Edge, Remote: r.Remote, Token: r.Token, Namespace: r.Namespace, IdempotencyKey: r.IdempotencyKey,
		WrapTtlSeconds: uint64(r.WrapTTL / time.Second),
		Method:         r.Method, Role: r.Role, Charged: r.charged, Overtakes: r.Overtakes, AnswerSlot: r.slot, Instance: r.Instance,
		ApprovalMode: uint32(r.Approval.Mode), ApprovalReason: r.Approval.Reason,
		Ops: make([]*peerv1.Call_Op, len(r.Ops)),
	}
	if r.Certificate != nil {
		wire.Certificate = r.Certificate.Raw
	}
	for _, cert := range r.Chain {
		wire.Chain = append(wire.Chain, cert.Raw)
	}
	for i, op := range r.Ops {
		var err error
		if wire.Ops[i], err = op.toPeer(); err != nil {
			return nil, err
		}
	}
	b, err := proto.Marshal(wire)
	if err != nil {
		return nil, err
	}
	message := &peerv1.ForwardRequest{Call: b}
	if k != nil {
		term, err := c.unsealer.ProofTerm(k)
		if err != nil {
			return nil, err
		}
		message.Proof = k.Proof(term, b)
		var done func()
		ctx, done = k.Linger(ctx, sealGrace)
		defer done()
	}
	w, err := c.cfg.Peers.Forward(ctx, server, message)
	if err == nil && len(w.Results) == 0 {
		err = fault.New(fault.Unknown, "the leader did not respond; the write may or may not have taken effect: check before you retry")
	}
	return w, err
}

// Forwarded answers a request that another member has passed on to this node as the leader.
func (c *Core) Forwarded(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	ctx = c.cfg.Network.Context(ctx)
	wire := new(peerv1.Call)
	if err := proto.Unmarshal(message.Call, wire); err != nil || len(wire.Ops) == 0 {
		return nil, fault.Wrap(err, fault.Invalid, "cannot decode a forwarded request")
	}
	if len(message.Call) > admission.Small {
		leave, err := c.enterBudget(ctx, wire)
		if err != nil {
			return c.respond([]Result{{Err: err}}), nil
		}
		defer leave()
	}
	r, err := fromPeer(wire)
	if err != nil {
		return nil, err
	}
	if len(r.Ops) == 1 && r.Ops[0].Path == unsealPath {
		out, err := c.Unseal(ctx, r)
		return c.respond([]Result{{Output: out, Err: err}}), nil
	}
	if err := c.checkProof(ctx, message); err != nil {
		return nil, err
	}
	if answer := domain.Answer(ctx, c.domains, r.Ops[0].Input); answer != nil {
		return c.respond([]Result{{Output: answer}}), nil
	}
	if !c.node.IsLeader() { // perhaps not yet: members hear of an election before the new leader serves
		if _, _, err := c.node.View(ctx); err != nil || !c.node.IsLeader() {
			return nil, domain.ErrMoved
		}
	}
	if wire.Introduce {
		return c.respond([]Result{{Err: c.registerCaller(ctx, r)}}), nil
	}
	if in, ok := r.Ops[0].Input.(*peerv1.RelayedRestore); ok {
		return c.respond([]Result{c.restoreRelayed(ctx, r, in)}), nil
	}
	results, _, err := c.Do(ctx, r)
	if err != nil {
		results = []Result{{Err: err}}
	}
	out := c.respond(results)
	for i := range out.Results {
		out.Results[i].MountType = r.Ops[i].Mount
	}
	return out, nil
}

// enterBudget waits for the memory to decode a client's request. Without it, the leader would
// decode as much as all other nodes together.
func (c *Core) enterBudget(ctx context.Context, wire *peerv1.Call) (leave func(), err error) {
	var total admission.Cost
	for _, op := range wire.Ops {
		t, err := protoregistry.GlobalTypes.FindMessageByURL(op.Input.GetTypeUrl())
		if err != nil || wire.Remote == "" || op.Input.MessageIs((*peerv1.RelayedRestore)(nil)) {
			continue // an unknown type, a node's own request, or a part of a stream
		}
		cost, err := admission.MessageCost(op.Input.Value, t.Descriptor())
		if err != nil {
			return nil, err
		}
		total.Bytes += cost.Bytes
		total.Values += cost.Values
	}
	return c.Budget.Enter(ctx, access.Origin(wire.Remote), total)
}

func (c *Core) respond(results []Result) *peerv1.ForwardResponse {
	w := encodeResults(results)
	w.ApiAddress = c.cfg.APIAddress
	return w
}

func fromPeer(w *peerv1.Call) (*Request, error) {
	r := &Request{
		ID: w.Id, Edge: w.Edge, Remote: w.Remote, Token: w.Token, Namespace: w.Namespace, IdempotencyKey: w.IdempotencyKey,
		WrapTTL: time.Duration(w.WrapTtlSeconds) * time.Second,
		Method:  w.Method, Role: w.Role, Overtakes: w.Overtakes, slot: w.AnswerSlot, Instance: w.Instance,
		Approval: approval.Options{Mode: approval.Mode(w.ApprovalMode), Reason: w.ApprovalReason},
		Ops:      make([]Op, len(w.Ops)), forwarded: true, charged: w.Charged, MFA: w.Mfa,
	}
	if len(w.Certificate) > 0 {
		cert, err := forwardedCertificate(w.Certificate)
		if err != nil {
			return nil, err
		}
		r.Certificate = cert
	}
	for _, der := range w.Chain {
		cert, err := forwardedCertificate(der)
		if err != nil {
			return nil, err
		}
		r.Chain = append(r.Chain, cert)
	}
	for i, op := range w.Ops {
		var err error
		if r.Ops[i], err = opFromPeer(op); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (op *Op) toPeer() (*peerv1.Call_Op, error) {
	message := op.Input
	if call := op.conditional(); call != nil {
		message = &peerv1.ConditionalCall{Call: call}
	}
	input, err := anypb.New(message)
	w := &peerv1.Call_Op{Verb: string(op.Verb), Path: op.Path, Input: input}
	if op.Alias != nil {
		w.AliasVerb, w.AliasPath = string(op.Alias.Verb), op.Alias.Path
	}
	return w, err
}

func opFromPeer(w *peerv1.Call_Op) (Op, error) {
	input, err := w.Input.UnmarshalNew()
	if err != nil {
		return Op{}, fault.Wrap(err, fault.Invalid, "a forwarded message has an unknown type: upgrade all nodes to the same version")
	}
	if wrapped, ok := input.(*peerv1.ConditionalCall); ok {
		input = wrapped.Call
	}
	op := Op{Verb: engine.Verb(w.Verb), Path: w.Path, Input: input}
	if w.AliasVerb != "" {
		op.Alias = &mount.Alias{Verb: engine.Verb(w.AliasVerb), Path: w.AliasPath}
	}
	return op, nil
}
