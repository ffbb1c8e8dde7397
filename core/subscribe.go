package core

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/streams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const (
	// maxSubscribed is the number of secrets in one subscription, including targets.
	maxSubscribed = 4096
	// readTogether bounds the memory of a subscription: each value can have 1 MiB.
	readTogether = 8
	// bytesPerSecret converts the size of a request, which stays in memory, to subscribed secrets.
	bytesPerSecret = 512
)

var errTooManySecrets = fault.New(fault.Invalid, "a subscription can have at most %d secrets, including the targets of references", maxSubscribed)

// Update is the new state of a subscribed secret. The edge renders Err.
type Update struct {
	*conclavev1.SecretUpdate
	Err error
}

// Updates is one response of a subscription.
type Updates struct {
	Secrets []Update
	// More says that the next response belongs to the same change. Only the last has Rollout.
	More    bool
	Rollout *conclavev1.RolloutNotice
}

type subscription struct {
	slot    streamSlot
	call    call
	send    func(Updates) error
	waiter  *state.Waiter
	wanted  []*subscribed
	secrets map[subscribedKey]*subscribed

	requestSize  int
	place, share streams.Claim
	// audited is set once the stream has caused an audit record.
	started, audited bool
	// notice is the last one that was sent. Only the subscription of an instance has one, and uses
	// noticeWaiter and the paths of the last round.
	notice       *conclavev1.RolloutNotice
	noticeWaiter *state.Waiter
	paths        map[string]string
}

type subscribedKey struct {
	path    string
	apiPath bool
}

// subscribed is what a node remembers of a secret. It has no value.
type subscribed struct {
	*conclavev1.SubscribedSecret
	// reported is what the client was last told in place of a value.
	reported        string
	charged, denied bool
}

// Subscribe sends the values of secrets and of their targets, and then their changes. It returns
// nil when ctx ends or every secret is denied. The request has no operations.
func (c *Core) Subscribe(ctx context.Context, r *Request, in *conclavev1.SubscribeRequest, send func(Updates) error) error {
	if c.stalled() {
		return cluster.ErrStalled
	}
	s := &subscription{call: call{core: c, request: r, began: time.Now()}, waiter: c.feed.NewWaiter(), noticeWaiter: c.feed.NewWaiter()}
	s.send = func(u Updates) error {
		s.slot.free()
		return send(u)
	}
	defer s.waiter.Close()
	defer s.noticeWaiter.Close()
	defer c.streams.Release(&s.place)
	defer c.streams.Release(&s.share)
	err := s.slot.run(ctx, c.streams.ThrottleStart, func(ctx context.Context) error { return s.start(ctx, in) })
	for err == nil && slices.ContainsFunc(s.wanted, func(x *subscribed) bool { return !x.denied }) {
		select {
		case <-ctx.Done():
			return nil
		case err = <-s.waiter.Woken():
		case err = <-s.noticeWaiter.Woken():
			if err == nil && len(s.waiter.Woken()) == 0 && s.keepsNotice(ctx) {
				continue
			}
		}
		if err == nil {
			err = s.slot.run(ctx, s.call.throttle(s.isDenied), s.refresh)
		}
	}
	return err
}

func (s *subscription) start(ctx context.Context, in *conclavev1.SubscribeRequest) error {
	// The operation names the stream in the audit log if it reads nothing.
	s.call.request.Ops = []Op{{Verb: engine.Read, Path: "sys/subscription", Input: new(conclavev1.Nothing)}}
	s.call.request.subscribed = true
	err := s.accept(in)
	if err == nil {
		err = s.refresh(ctx)
	}
	if err != nil && ctx.Err() == nil {
		return s.call.reject(ctx, err)
	}
	return err
}

func (s *subscription) accept(in *conclavev1.SubscribeRequest) error {
	if len(in.Secrets) > maxSubscribed {
		return errTooManySecrets
	}
	s.secrets, s.requestSize = map[subscribedKey]*subscribed{}, proto.Size(in)
	for i, secret := range in.Secrets {
		key, x := subscribedKey{secret.Path, secret.ApiPath}, &subscribed{SubscribedSecret: secret}
		if s.secrets[key] != nil {
			return fault.New(fault.Invalid, "secret %d of the subscription repeats an earlier path", i+1)
		}
		if s.secrets[key] = x; !x.TargetOnly {
			s.wanted = append(s.wanted, x)
		}
	}
	if len(s.wanted) == 0 {
		return fault.New(fault.Invalid, "specify at least one secret to subscribe to")
	}
	return s.call.request.check()
}

// round is one pass over a subscription's secrets.
type round struct {
	*subscription
	dependencies state.Dependencies
	seen         map[*subscribed]bool
	unchecked    []*subscribed
	unread       []*candidate
	unsent       []Update
	// nextPaths has the API paths of the readable secrets, by the paths of their records.
	nextPaths          map[string]string
	nextNotice         *conclavev1.RolloutNotice
	noticeDependencies state.Dependencies
}

// refresh authorizes all secrets, and sends those that the client lacks.
func (s *subscription) refresh(ctx context.Context) error {
	r := &round{subscription: s, seen: map[*subscribed]bool{}, nextPaths: map[string]string{}, unchecked: slices.Clone(s.wanted)}
	for _, x := range s.wanted {
		r.seen[x] = true
	}
	for len(r.unchecked) > 0 { // a new value can have new targets
		if err := s.call.evaluate(ctx, &s.slot, &r.dependencies, func(a *attempt, in *state.Chain) error { return r.checkAll(ctx, a, in) }); err != nil {
			return err
		}
		for some := range slices.Chunk(r.unread, readTogether) {
			if err := r.read(ctx, some); err != nil {
				return err
			}
		}
		r.unread = nil
	}
	maps.DeleteFunc(s.secrets, func(_ subscribedKey, x *subscribed) bool { return !r.seen[x] })
	s.waiter.Sleep(&r.dependencies)
	if s.call.request.Instance != "" {
		s.paths = r.nextPaths
		s.noticeWaiter.Sleep(&r.noticeDependencies)
	}
	if s.started && r.unsent == nil && proto.Equal(s.notice, r.nextNotice) {
		return nil
	}
	if s.started = true; !s.audited { // G5 also applies to a stream that only resumes
		s.audited = true
		if err := s.call.auditResponse(ctx, &attempt{results: make([]Result, 1)}, 0); err != nil {
			return err
		}
	}
	s.notice = r.nextNotice
	return s.send(Updates{Secrets: r.unsent, Rollout: s.notice})
}

func (r *round) checkAll(ctx context.Context, a *attempt, in *state.Chain) error {
	registry, who := r.call.core.streams, r.call.identity.Identity
	if err := registry.Take(&r.place, who, streams.Subscriptions, 1); err != nil {
		return err
	}
	for ; len(r.unchecked) > 0; r.unchecked = r.unchecked[1:] {
		if len(r.seen) > maxSubscribed {
			return errTooManySecrets
		}
		if err := r.check(ctx, a, in, r.unchecked[0]); err != nil {
			return err
		}
	}
	var err error
	if r.nextNotice, err = r.noticeIn(a.tx.View, a.now, &r.noticeDependencies, r.nextPaths); err != nil {
		return err
	}
	return registry.Take(&r.share, who, streams.Secrets, max(len(r.seen), r.requestSize/bytesPerSecret))
}

func (r *round) followTargets(of *subscribed) {
	for _, path := range of.Targets {
		key := subscribedKey{path: path}
		if r.secrets[key] == nil {
			r.secrets[key] = &subscribed{SubscribedSecret: &conclavev1.SubscribedSecret{Path: path, TargetOnly: true}}
		}
		if x := r.secrets[key]; !r.seen[x] {
			r.seen[x], r.unchecked = true, append(r.unchecked, x)
		}
	}
}

// read runs ordinary reads, which authorize and audit each value.
func (r *round) read(ctx context.Context, some []*candidate) error {
	if len(r.unsent) >= readTogether {
		if err := r.send(Updates{Secrets: r.unsent, More: true}); err != nil {
			return err
		}
		r.unsent = []Update{} // not nil, so that a last response follows
	}
	ops := make([]Op, len(some))
	for i, c := range some {
		ops[i] = c.op
	}
	r.audited = true
	results, _, err := r.call.core.Do(ctx, r.call.request.standingRead(ops...))
	if err != nil {
		results = slices.Repeat([]Result{{Err: err}}, len(some))
	}
	for i, c := range some {
		switch err := results[i].Err; {
		case err == nil:
			if err := r.deliver(c, results[i].Output); err != nil {
				return err
			}
		case closesStream(err):
			return err
		case fault.Is(err, fault.NotFound):
			r.report(c, err)
			c.Tag = c.tag
		default: // the cause is not among the dependencies
			r.report(c, err)
			r.dependencies.Within(30 * time.Second)
		}
	}
	return nil
}

// closesStream reports whether an error is about the node or the caller, and not one secret.
func closesStream(err error) bool {
	return err != nil && slices.Contains([]fault.Kind{fault.Unauthenticated, fault.Sealed, fault.Unavailable, fault.Unknown, fault.Canceled}, fault.KindOf(err))
}

func (r *round) deliver(c *candidate, output proto.Message) (err error) {
	u := c.update()
	if u.Secret, _ = output.(*conclavev1.GetResponse); u.Secret == nil {
		u.Data, err = r.call.core.Encode(output)
	}
	if !c.TargetOnly {
		u.Targets = reference.Followed(c.name, u.Secret.GetReferences(), c.Only, c.Except)
	}
	if c.exists { // otherwise it was created after the check, and its removal would restore the tag
		u.Tag = c.tag
	}
	c.Tag, c.Targets, c.reported = u.Tag, u.Targets, ""
	r.followTargets(c.subscribed)
	r.unsent = append(r.unsent, Update{SecretUpdate: u})
	return err
}

// report tells the client why it gets no value, unless it already knows.
func (r *round) report(c *candidate, err error) (news bool) {
	if c.Tag, c.Targets = nil, nil; c.reported == c.mountType+err.Error() {
		return false
	}
	c.reported = c.mountType + err.Error()
	u := Update{c.update(), err}
	if err == errNotPushed {
		u.NotPushed, u.Err = true, nil
	}
	r.unsent = append(r.unsent, u)
	return true
}
