package core

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/precedence"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// host implements domain.Host.
type host struct{ core *Core }

func (h host) Node() domain.Node          { return h.core.node }
func (h host) Logger() *slog.Logger       { return h.core.cfg.Logger }
func (h host) State() *fsm.State          { return h.core.cfg.FSM.State() }
func (h host) View() (*state.View, error) { return state.Unsealed(h.State()) }

func (h host) Writer() precedence.Writer { return h.core.writers.Writer() }

func (h host) Use() (done func(), err error) {
	_, done, err = h.core.use()
	return done, err
}

// Finish logs an unexpected error, because a job may only retry.
func (h host) Finish(ctx context.Context, tx *state.Tx) error {
	if err := hold.AdmitCommit(ctx, tx); err != nil {
		return err
	}
	teams.FenceClaims(tx)
	err := cmp.Or(h.core.variables.Announce(h.core.webhooks, tx, h.core.node.Now(), "", ""), h.core.guard.Verify(tx))
	if err != nil {
		h.Logger().Error("a job failed", "cause", fault.Detail(err))
	}
	return err
}

func (h host) AfterCommit(ctx context.Context, tx *state.Tx) error {
	if err := h.writeEvents(tx.AuditEvents()...); err != nil {
		return err
	}
	return tx.RunAfter(ctx)
}

func (h host) Note(what string, fields ...audit.Field) error { return h.NoteIn("", what, fields...) }

func (h host) NoteIn(namespace, what string, fields ...audit.Field) error {
	return h.writeEvents(state.AuditEvent{Namespace: namespace, What: what, Fields: fields})
}

// writeEvents syncs the log once, because one transaction of an order has hundreds of events.
func (h host) writeEvents(events ...state.AuditEvent) (err error) {
	if len(events) == 0 {
		return nil
	}
	var end audit.Position
	for _, event := range events {
		r := event.Record()
		r.Decision = "allowed"
		if end, err = h.core.cfg.Audit.Append(trail.Redact(format.Rated(r))); err != nil {
			return errAudit
		}
	}
	// What has happened must be recorded even if the term or the request ends.
	if err := h.core.cfg.Audit.Synced(context.Background(), end); err != nil {
		return errAudit
	}
	return nil
}

func (h host) Raise(tx *state.Tx, now time.Time, event string, data map[string]any) error {
	return h.core.webhooks.Raise(tx, now, event, data)
}

func (h host) Self() string { return member.ServerID(h.core.cfg.ID, h.core.cfg.Incarnation) }

func (h host) Ask(ctx context.Context, server string, message proto.Message) (proto.Message, error) {
	if server != h.Self() {
		return h.core.exchange(message, func(r *Request, k *unseal.Keys) (*peerv1.ForwardResponse, error) {
			return h.core.send(ctx, server, r, k)
		})
	}
	if response := domain.Answer(ctx, h.core.domains, message); response != nil {
		return response, nil
	}
	if h.core.Sealed() {
		return nil, state.ErrSealed
	}
	return nil, fault.New(fault.Internal, "no domain responds to a %T", message)
}

func (h host) Report(ctx context.Context, message proto.Message) proto.Message {
	if h.core.node.IsLeader() {
		return domain.Answer(ctx, h.core.domains, message)
	}
	response, _ := h.core.exchange(message, func(r *Request, k *unseal.Keys) (*peerv1.ForwardResponse, error) { return h.core.relay(ctx, r, k) })
	return response
}

// exchange sends a domain's message to another node in the form of a forwarded request.
func (c *Core) exchange(message proto.Message, send func(*Request, *unseal.Keys) (*peerv1.ForwardResponse, error)) (proto.Message, error) {
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	w, err := send(&Request{ID: state.NewID(), Ops: []Op{{Verb: engine.Write, Path: "sys/reports", Input: message}}}, k)
	if err != nil {
		return nil, err
	}
	results, err := decodeResults(w, 1)
	if err != nil {
		return nil, err
	}
	return results[0].Output, results[0].Err
}
