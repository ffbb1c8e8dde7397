package webhook

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	// maxWebhooks bounds those of a namespace: each may have a request under way.
	maxWebhooks = 50
	maxPatterns = 50
)

var pattern = lazyregexp.New(`^(\*|[a-z0-9_-]{1,64}(\.[a-z0-9_-]{1,64}){0,4}(\.\*)?)$`)

func (s *Store) routes() []engine.Route {
	all := []engine.Route{
		engine.Handle(engine.List, "webhooks", "list webhooks", s.list),
		engine.Handle(engine.Read, "webhooks/+", "read a webhook and its delivery status", s.show).ByLeader(),
		engine.Handle(engine.Write, "webhooks/+", "create or update a webhook", s.write).Affecting(impact.Send).WithAccess(impact.Either).
			Disclosing("Sets the URL that receives the values for a rotator webhook. No capability on the secrets is needed."),
		engine.Handle(engine.Delete, "webhooks/+", "delete a webhook and its queued events", s.delete),
		engine.Handle(engine.Write, "webhooks/+/test", "send a test event to a webhook", s.test).AsExternal().WithAccess(impact.Neutral),
		engine.Handle(engine.Write, "webhooks/+/rotate-key", "rotate a webhook's signing key", s.rotateKey),
		engine.Handle(engine.Write, "webhooks/+/resume", "resume a webhook that a break-glass order suspended", s.resume),
	}
	for i := range all {
		all[i].Sudo = true
	}
	return all
}

func (s *Store) list(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(call.Tx, "webhooks", in.After)), nil
}

func (s *Store) show(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.WebhookStatus, error) {
	tx := state.Whole(call.Tx)
	r, err := read(tx, call.Path)
	if err != nil {
		return nil, err
	}
	w := r.Webhook
	out := &conclavev1.WebhookStatus{
		Name: call.Path, Url: w.Url, Events: w.Events, Ca: w.Ca, AllowLoopback: w.AllowLoopback,
		Waiting: uint64(tx.View.Count(eventsOf(prefix+call.Path, r))), Dropped: r.Dropped, GivenUp: r.GivenUp,
		Format: cmp.Or(w.Format, formatStandard), SuspendedBy: r.SuspendedBy, Disabled: r.Gone, Owner: w.Owner, Environments: w.Environments,
	}
	if w.Format == formatSlack {
		out.Url = hostOf(w.Url)
	}
	if r.Author != nil {
		out.WrittenBy, out.Written = r.Author.Name, timestamppb.New(time.Unix(r.Author.Time, 0))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.lanes[tx.View.Key(prefix+call.Path)]; l != nil && l.failure != "" {
		out.Failure = l.failure
		if next := l.due(); !next.IsZero() && !paused(r) {
			out.Next = timestamppb.New(call.Now.Add(max(time.Until(next), 0)))
		}
	}
	return out, nil
}

func (s *Store) write(ctx context.Context, call *engine.Call, in *conclavev1.Webhook) (*conclavev1.WebhookKey, error) {
	if err := engine.CheckName("the name of a webhook", call.Path); err != nil {
		return nil, err
	}
	if err := engine.CheckLoopback(call, in.AllowLoopback); err != nil {
		return nil, err
	}
	if err := check(in); err != nil {
		return nil, err
	}
	call.Audit("host", hostOf(in.Url))
	tx := state.Whole(call.Tx)
	r, err := load(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if r.Webhook != nil && (r.Webhook.Format == formatSlack) != (in.Format == formatSlack) {
		return nil, fault.New(fault.Precondition, "this webhook has the format %s, which cannot be changed; specify that format, or delete the webhook first", cmp.Or(r.Webhook.Format, formatStandard))
	}
	out := &conclavev1.WebhookKey{Name: call.Path}
	if r.Webhook == nil {
		if tx.View.Count(prefix) >= maxWebhooks {
			return nil, fault.New(fault.Exhausted, "a namespace can have at most %d webhooks", maxWebhooks)
		}
		r.Id, r.Keys = state.NewID(), []*peerv1.WebhookRecord_Key{newKey()}
		if in.Format != formatSlack {
			out.SigningKey = keyText(r.Keys[0])
		}
	}
	if len(r.SuspendedBy) > 0 {
		call.Warn("the webhook is still suspended by a break-glass order; run 'conclave webhook resume %s'", advice.Quote(call.Path))
	}
	r.SeesFindings = SeesFindings(ctx, call.Now)
	if !r.SeesFindings && slices.ContainsFunc(in.Events, func(pattern string) bool { return strings.HasPrefix(pattern, "finding.") }) {
		return nil, fault.New(fault.Denied, `permission denied: subscribing to the events of findings requires the sudo capability on "sys/findings"`)
	}
	r.Webhook, r.Lossy, r.Gone, r.Author = in, false, false, cutoff.AuthorOf(ctx, call)
	s.startAnew(tx, call.Path)
	return out, state.Write(tx, prefix+call.Path, r, 0)
}

// startAnew forgets former failures once the transaction is committed, so that all events that wait
// go out at once.
func (s *Store) startAnew(tx *state.Tx, name string) {
	at := tx.View.Key(prefix + name)
	tx.After(func(context.Context) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if l := s.lanes[at]; l != nil {
			*l = lane{busy: l.busy}
		}
		return nil
	})
}

func (s *Store) delete(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	if _, err := read(tx, call.Path); err != nil {
		return nil, err
	}
	tx.Delete(prefix + call.Path)
	return new(conclavev1.Nothing), nil
}

// test sends an event of its own, also to a webhook that wants none. If it is taken, those that
// wait go out at once.
func (s *Store) test(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.WebhookTest, error) {
	tx := state.Whole(call.Tx)
	r, err := read(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if len(r.SuspendedBy) > 0 {
		return nil, fault.New(fault.Precondition, "%s", ErrSuspended)
	}
	id := state.NewID()
	body, err := s.encode(tx.View, call.Now, id, "webhook.test", nil)
	if err != nil {
		return nil, err
	}
	m := s.prepareEvents(call.Path, r, []*peerv1.WebhookEvent{{Id: id, Type: "webhook.test", Body: body}})
	status, err := engine.Once(ctx, call, "test", func(ctx context.Context) (int, error) {
		status, err := m.notify(ctx)
		if err != nil {
			s.host.Logger().Warn("a webhook test failed", "cause", fault.Detail(err))
			return 0, fault.New(fault.Precondition, "%s", fault.From(err).Msg)
		}
		return status, nil
	})
	if err != nil {
		return nil, err
	}
	if r.Lossy || r.Gone {
		r.Lossy, r.Gone = false, false
		if err := state.Write(tx, prefix+call.Path, r, 0); err != nil {
			return nil, err
		}
	}
	s.startAnew(tx, call.Path)
	return &conclavev1.WebhookTest{Status: uint32(status)}, nil
}

// resume lifts all suspensions. The caller becomes the author, because they approve the URL.
func (s *Store) resume(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	r, err := read(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if len(r.SuspendedBy) == 0 {
		return nil, fault.New(fault.Precondition, "the webhook is not suspended")
	}
	call.Audit("host", hostOf(r.Webhook.Url))
	for _, order := range r.SuspendedBy {
		call.Audit("order", order)
	}
	r.SuspendedBy, r.Author = nil, cutoff.AuthorOf(ctx, call)
	s.startAnew(tx, call.Path)
	return in, state.Write(tx, prefix+call.Path, r, 0)
}

func (s *Store) rotateKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.WebhookKey, error) {
	tx := state.Whole(call.Tx)
	r, err := read(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if r.Webhook.Format == formatSlack {
		return nil, fault.New(fault.Precondition, "a webhook in the format slack has no signing key; to replace its URL, run 'conclave webhook create' again")
	}
	r.Keys = slices.DeleteFunc(r.Keys, func(k *peerv1.WebhookRecord_Key) bool { return k.Until != 0 && k.Until <= call.Now.Unix() })
	if len(r.Keys) >= maxKeys {
		return nil, fault.New(fault.Exhausted, "this webhook already has %d valid signing keys; the oldest expires within a day", len(r.Keys))
	}
	r.Keys[0].Until = call.Now.Add(overlap).Unix()
	r.Keys = slices.Insert(r.Keys, 0, newKey())
	return &conclavev1.WebhookKey{Name: call.Path, SigningKey: keyText(r.Keys[0])}, state.Write(tx, prefix+call.Path, r, 0)
}
