package breakglass

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// refuse denies a call about an order. Its audit record has the text, and so the incident.
func (e *entry) refuse(format string, args ...any) error {
	return fault.New(fault.Denied, "permission denied (incident %s): %s", e.said.Incident, fmt.Sprintf(format, args...))
}

// approve adds a signature, and puts the order in force if that is the last one that it needs.
func (s *Store) approve(ctx context.Context, call *engine.Call, in *conclavev1.OrderApproval) (*conclavev1.Order, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	table, err := cutoff.Load(e.tx)
	if err != nil {
		return nil, err
	}
	if err := s.addApproval(e, table, access.CallerOf(ctx), call, in.Signature); err != nil {
		return nil, err
	}
	if e.Activated != 0 || !e.said.Emergency && needsApprovers(e.said) && len(e.Order.Approvals) < int(table.Settings.Threshold) {
		return e.Order, s.hand(e)
	}
	if e.Step == stepStage {
		_, err := engine.Ask(ctx, call, "staged", func(ctx context.Context) (bool, error) { return s.awaitStaged(ctx, e.said.Id), nil })
		return nil, cmp.Or(err, error(fault.New(fault.Unavailable, "the targets of the order are still being stored; approve it again in a moment")))
	}
	found, err := s.assess(ctx, call, e, table)
	if err != nil {
		return nil, err
	}
	if !e.said.Emergency && len(e.Order.Approvals) < int(e.Order.Required) {
		return e.Order, s.hand(e)
	}
	if found != nil {
		if err := e.checkScope(table, found); err != nil {
			return nil, e.refuse("%s", fault.From(err).Msg)
		}
	}
	if err := s.activate(e, table); err != nil {
		return nil, err
	}
	if found != nil {
		s.matched.Store(e.said.Id, matched{e.Activated, found.targets})
	}
	return e.Order, s.hand(e)
}

func (s *Store) awaitStaged(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for sleep.For(ctx, 10*time.Millisecond) {
		v, err := s.Host.View()
		if err != nil {
			return false
		}
		if x := v.Index(ordersPrefix + id); x == nil || x.Description != stepStage {
			return true
		}
	}
	return false
}

func (s *Store) addApproval(e *entry, table *cutoff.Table, by *access.Caller, call *engine.Call, signature []byte) error {
	if !access.IsCertificate(by.Record) || len(call.Certificates) == 0 {
		return e.refuse("approving an order requires an operator certificate, not a token")
	}
	if err := s.checkSigner(e, table, by); err != nil {
		return err
	}
	certificate := call.Certificates[0]
	if !order.Signed(e.said, certificate, signature) {
		return e.refuse("the signature does not match this order's selector, actions and bound")
	}
	a := &conclavev1.OrderApproval{Name: by.Name, Signature: signature, Certificate: certificate.Raw, Time: timestamppb.New(e.now)}
	if by.Entity != nil {
		a.EntityId = by.Entity.ID
	}
	if call.Remote.IsValid() {
		a.Address = call.Remote.String()
	}
	e.Order.Approvals = append(e.Order.Approvals, a)
	e.event("approved", "by %s (certificate %s), %d of %d", by.Name, by.ID, len(e.Order.Approvals), e.Order.Required)
	return nil
}

// checkSigner drops void approvals, and rejects a certificate that cannot add one.
func (s *Store) checkSigner(e *entry, table *cutoff.Table, by *access.Caller) error {
	pending := e.Order.State == order.Pending
	if pending {
		if err := s.dropVoid(e, table); err != nil {
			return err
		}
	}
	earlier := s.approvalBy(e, e.Order.Approvals, by)
	switch {
	case needsApprovers(e.said) && !table.IsApprover(access.FirstSerial(by.Record, e.tx.View.Index(by.Record))):
		return e.refuse("this certificate does not belong to an approver; see 'conclave breakglass setup'")
	case e.Order.State == order.Expired || pending && !e.now.Before(e.said.Expires.AsTime()):
		return e.refuse("the order has expired; propose it again")
	case !pending && !e.unreviewed(table):
		return e.refuse("the order is %s and accepts no more approvals", e.Order.State)
	case earlier != nil && earlier.Name != by.Name:
		return e.refuse("%s has already approved the order, and has your entity or one of your names; another person is required", earlier.Name)
	case earlier != nil:
		return e.refuse("%s has already approved the order; another approver is required", by.Name)
	}
	return nil
}

// checkApprover accepts every token, because approvers use the console without their certificate.
func (s *Store) checkApprover(ctx context.Context, call *engine.Call) error {
	by := access.CallerOf(ctx)
	e, err := named(call)
	if err != nil || !access.IsCertificate(by.Record) {
		return err
	}
	table, err := cutoff.Load(e.tx)
	if err != nil {
		return err
	}
	return s.checkSigner(e, table, by)
}

// unreviewed reports whether one approver has acted alone, and too few have signed since.
func (e *entry) unreviewed(table *cutoff.Table) bool {
	return e.said.Emergency && e.Activated != 0 && len(e.Order.Approvals) < int(min(e.Order.Required, table.Highest()))
}

// signerOf returns the holder of an approval's certificate, or nil if that is no longer usable.
func (s *Store) signerOf(e *entry, a *conclavev1.OrderApproval) *access.Caller {
	c, err := x509.ParseCertificate(a.Certificate)
	if err != nil {
		return nil
	}
	sum := sha256.Sum256(c.Raw)
	record := access.CertificateRecord(e.tx.View, authority.CertificatePath(ca.Serial(c), sum[:]))
	e.tx.Guard(record)
	signer, err := s.Tokens.Caller(e.tx.View, record)
	if err != nil || signer == nil || !signer.Stands(e.tx.View, e.now) {
		return nil
	}
	return signer
}

// approvalBy returns the approval that a person gave with any certificate, or nil.
func (s *Store) approvalBy(e *entry, approvals []*conclavev1.OrderApproval, person *access.Caller) *conclavev1.OrderApproval {
	for _, a := range approvals {
		signer := s.signerOf(e, a)
		if a.Name == person.Name || twoperson.CheckDistinct(twoperson.Named(a.Name, a.EntityId), person) != nil || signer != nil && twoperson.Same(signer, person) {
			return a
		}
	}
	return nil
}

// dropVoid removes the approvals that would be rejected now.
func (s *Store) dropVoid(e *entry, table *cutoff.Table) error {
	approvers, err := table.Approvers(s.Tokens, e.tx.View, e.now)
	if err != nil {
		return err
	}
	var valid []*conclavev1.OrderApproval
	for _, a := range e.Order.Approvals {
		switch signer := s.signerOf(e, a); {
		case signer == nil || !table.IsApprover(cutoff.WhoIs(e.tx.View, signer).Serial) || slices.Contains(approvers.Unable, a.Name):
			e.event("approval-void", "%s is revoked, disabled or no longer an approver", a.Name)
		case s.approvalBy(e, valid, signer) != nil:
			e.event("approval-void", "%s is the same person as an earlier approver", a.Name)
		default:
			valid = append(valid, a)
		}
	}
	e.Order.Approvals = valid
	return nil
}

// activate buffers the one entry by which an order takes effect.
func (s *Store) activate(e *entry, table *cutoff.Table) (err error) {
	inject.Point("before", "activate")
	e.tx.After(func(context.Context) error { inject.Point("after", "activate"); return nil })
	e.Activated, e.Order.State, e.Step = e.now.Unix(), order.Running, stepCollect
	if e.said.Emergency {
		e.event("emergency", "%s acted alone", e.Order.Approvals[0].Name)
	}
	e.event("activated", "%s", order.Summary(e.said))
	switch {
	case e.has(order.Access):
		e.Step = stepAccess
		return nil
	case e.has(order.Configure):
		e.Order.State, e.Step = order.Done, ""
		table.Settings, err = s.checkSettings(e.tx.View, e.now, table, e.said.Settings)
	case e.has(order.Undo):
		e.Order.State, e.Step = order.Done, ""
		err = e.lift(table)
	case e.Scope.Node != "":
		err = s.expel(e, table)
	default:
		table = table.With(e.cutoff())
		e.tx.EndComputed()
	}
	if err != nil {
		return err
	}
	return table.Save(e.tx)
}

func (e *entry) cutoff() *peerv1.Cutoff {
	c := &peerv1.Cutoff{Order: e.said.Id, Incident: e.said.Incident, Selector: e.said.Selector, Scope: e.Scope, Unsorted: e.Proposed}
	c.Epoch, c.Index = e.tx.View.Revision().Epoch, e.tx.View.Position()
	c.Actions = slices.DeleteFunc(slices.Clone(e.said.Actions), func(a string) bool { return a != order.Revoke && !lasts(a) })
	return c
}

// lift ends what another order has in force.
func (e *entry) lift(table *cutoff.Table) error {
	other, err := e.undone()
	if err != nil {
		return err
	}
	if c := table.Of(other.said.Id); c != nil {
		c.Actions = slices.DeleteFunc(c.Actions, lasts)
	}
	other.Lifted = true
	other.event("undone", "by the order %s", e.said.Id)
	if other.has(order.Access) {
		other.endAccess()
	}
	return other.save()
}
