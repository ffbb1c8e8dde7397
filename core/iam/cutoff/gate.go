// Package cutoff judges every call and login by the break-glass orders in force, ahead of all
// policies.
//
// An order is a rule here, not a list of credentials. So one entry of the log cuts off any number
// of them on all nodes (G3), those created a moment before included. Package breakglass writes the
// rules, and removes the credentials afterwards.
package cutoff

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/order"
)

// Gate refuses what orders forbid. Make it with NewGate.
type Gate struct {
	tokens *token.Store
	last   atomic.Pointer[seen]
}

// seen is the table of the states with a mark.
type seen struct {
	at    engine.Revision
	table *Table
}

// NewGate returns a gate.
func NewGate(tokens *token.Store) *Gate { return &Gate{tokens: tokens} }

// Forget drops the table from memory.
func (g *Gate) Forget() { g.last.Store(nil) }

func (g *Gate) table(v *state.View) (*Table, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.RootMarks()[state.Mounts]}
	if last := g.last.Load(); last != nil && last.at == at {
		return last.table, nil
	}
	root, _ := v.In("")
	t, err := Load(root.Begin(false))
	if inject.Off("cutoff") {
		t.Cutoffs = nil
	}
	if err == nil {
		g.last.Store(&seen{at, t})
	}
	return t, err
}

// LeastTerm returns the oldest key term that is not retired: what an earlier term authenticates
// could be forged by somebody who has old keys. It is 0 if no term is retired. While a compromised
// node is being removed, it is a term that has not begun yet.
func (g *Gate) LeastTerm(v *state.View) (uint32, error) {
	t, err := g.table(v)
	return t.GetLeastTerm(), err
}

// Call is an operation to judge.
type Call struct {
	// View is of the namespace that is called.
	View *state.View
	Now  time.Time
	// Caller is nil for routes that need no identity.
	Caller *access.Caller
	Remote string
	Verb   engine.Verb
	// Target is empty if nothing answers the path.
	Target mount.Target
	// Subjects are what the call affects. Nil means those that the target declares for any input.
	Subjects []mount.Subject
	// Access is empty while the input is unknown.
	Access impact.Access
	// Changed says that a read-only route has turned out to change something.
	Changed bool
}

var errNoChild = fault.New(fault.Denied, "permission denied: an emergency access token cannot create tokens")

// Admit refuses an operation that an order forbids.
func (g *Gate) Admit(c Call) error {
	t, err := g.table(c.View)
	switch {
	case err != nil:
		return err
	case accessOf(c.Caller) != "" && c.createsToken():
		return errNoChild
	case !t.concerns(c.Caller) || c.isCeremony():
		return nil
	case c.Target.Route != nil && c.Target.Route.Public: // or nobody would learn what the order has revoked
		return nil
	case c.isSelfService():
		if c.Caller, err = g.user(&c); err != nil {
			return err
		}
	}
	return g.judge(t, c)
}

// concerns reports whether any order could refuse a caller. Most only wait for batch tokens.
func (t *Table) concerns(c *access.Caller) bool {
	return slices.ContainsFunc(t.Cutoffs, func(cut *peerv1.Cutoff) bool { return len(cut.Actions) > 0 || cut.Leftovers || c != nil && c.Term != 0 })
}

func (c *Call) createsToken() bool {
	return c.Target.Mount != nil && c.Target.Mount.Engine.Type == "token" && strings.HasPrefix(c.Target.Route.Pattern, "create")
}

// isCeremony reports whether key holders or nodes call. No order may stand in their way.
func (c *Call) isCeremony() bool {
	t := c.Target
	return c.Caller == nil && t.Mount != nil && t.Mount.BuiltIn && !t.Route.Vault.Bearer
}

// isSelfService reports whether a user changes their own account, proved by its password.
func (c *Call) isSelfService() bool {
	r := c.Target.Route
	return r != nil && r.Account != nil && !strings.HasPrefix(r.Pattern, "login")
}

// changes reports whether a read-only lock refuses the call. Readers have to log in, and to keep or
// give back their tokens and leases.
func (c *Call) changes() bool {
	switch t := c.Target; {
	case t.Route == nil || !c.Verb.Changes():
		return c.Verb.Changes()
	case t.Route.Anonymous:
		return c.isSelfService()
	case t.Route.ReadOnly:
		return t.Route.Issues || c.Changed
	default:
		return !t.Mount.BuiltIn || !slices.ContainsFunc(unlocked, func(word string) bool { return strings.Contains(t.Route.Pattern, word) })
	}
}

// unlocked are parts of the patterns of built-in writes that a read-only lock allows. The last
// three only answer questions.
var unlocked = []string{"renew", "revoke", "lookup", "capabilities", "audit-hash"}

// user is whose account a call of self-service changes.
func (g *Gate) user(c *Call) (*access.Caller, error) {
	m, record := c.Target.Mount, new(peerv1.TokenRecord)
	name, err := engine.UserName(c.Target.Rest)
	if err != nil || m.Engine.Auth.Roles == nil {
		return nil, nil
	}
	if alias := c.View.Index(state.AliasesPrefix + m.Accessor + "/" + name); alias != nil {
		record.EntityId = alias.Owner
	}
	return g.tokens.CallerBy(c.View.Begin(false), record, "", m.Prefix+m.Engine.Auth.Roles.Prefix+name)
}

// judgement is a call with its caller, followed by those whose tokens theirs was made with.
type judgement struct {
	Call
	table *Table
	root  *state.View
	chain []Who
}

func (g *Gate) judgementOf(t *Table, c Call) (*judgement, error) {
	root, _ := c.View.In("")
	if c.Subjects == nil {
		c.Subjects = c.Target.AppendSubjects(nil, c.View)
	}
	j := &judgement{Call: c, table: t, root: root, chain: []Who{WhoIs(root, c.Caller)}}
	// Nobody knows where approvers will call from, so an order for a network could lock out all.
	if at, err := netip.ParseAddrPort(c.Remote); err == nil && !t.IsApprover(j.chain[0].Serial) {
		j.chain[0].From = at.Addr().Unmap().WithZone("")
	}
	if c.Caller == nil {
		j.chain[0].Namespace = c.View.Namespace()
		return j, nil
	}
	return j, g.addParents(j, c.Caller.Namespace, c.Caller.Parents)
}

func (g *Gate) addParents(j *judgement, namespace string, records []string) error {
	home, open := j.root.In(namespace)
	if !open {
		return nil
	}
	for _, record := range records {
		parent, err := g.tokens.Caller(access.Parent(home, record))
		if err != nil {
			return err
		}
		if parent != nil {
			j.chain = append(j.chain, WhoIs(j.root, parent))
		}
	}
	return nil
}

func (g *Gate) judge(t *Table, c Call) error {
	j, err := g.judgementOf(t, c)
	if err != nil {
		return err
	}
	return j.verdict()
}

func (j *judgement) verdict() error {
	t := j.table
	for i, cut := range t.Cutoffs {
		if j.isRevoked(cut, t.scopes[i]) {
			return fault.Wrap(reason(cut), fault.Unauthenticated, "the token was revoked by the break-glass order %s; log in again", cut.Order).
				WithCode(fault.BreakGlassOrder, "order", cut.Order)
		}
		if len(cut.Actions) > 0 && j.refuses(cut, t.scopes[i]) && !j.rescues(cut) {
			return refusal(cut)
		}
	}
	return nil
}

func reason(c *peerv1.Cutoff) error {
	return trail.Reason("break-glass order " + c.Order + ", incident " + c.Incident)
}

func refusal(c *peerv1.Cutoff) error {
	return fault.Wrap(reason(c), fault.Denied, "permission denied by the break-glass order %s; contact the operators handling the incident", c.Order).
		WithCode(fault.BreakGlassOrder, "order", c.Order)
}

// selected reports whether the scope has any of the callers. With marked, the entities that the
// order has found count too.
func (j *judgement) selected(c *peerv1.Cutoff, s *Scope, chain []Who, marked bool) bool {
	return slices.ContainsFunc(chain, func(w Who) bool {
		return j.table.Selects(j.root, s, &w) ||
			w.Entity != nil && marked && j.root.RevisionOf(Mark(c.Order, identity.EntitiesPrefix+w.Entity.ID)) != 0
	})
}

// names reports whether the caller terms of an order select the caller.
func (j *judgement) names(c *peerv1.Cutoff, s *Scope) bool {
	return s.NamesCallers() && (j.selected(c, s, j.chain, s.NamesIdentities() || s.NamesTokens()) || j.hasMarkedCreator(c))
}

// hasMarkedCreator reports whether the caller has a batch token that a selected caller created. An
// order cannot list such a token, so it treats the token as selected.
func (j *judgement) hasMarkedCreator(c *peerv1.Cutoff) bool {
	return j.Caller.IsOrphanBatch() && access.CreatorIn(j.Caller.Creators, func(name string) bool {
		return j.Caller.Token.Issued < j.root.PositionOf(CreatorMark(c.Order, name))
	}) != ""
}

func (j *judgement) isRevoked(c *peerv1.Cutoff, s *Scope) bool {
	if c.BatchUntil == 0 || j.Caller == nil || j.Caller.Token == nil || j.Caller.Term == 0 && !c.Leftovers {
		return false
	}
	chain := slices.Clone(j.chain)
	chain[0].From = netip.Addr{}
	return j.predates(c) && j.selected(c, s, chain, s.NamesIdentities() && !s.NamesTokens()) || j.hasMarkedCreator(c)
}

func (j *judgement) refuses(c *peerv1.Cutoff, s *Scope) bool {
	has := func(action string) bool { return slices.Contains(c.Actions, action) }
	isQuarantined := func() bool { return has(order.Quarantine) && (j.Access.CanGrant() || j.affects(s)) }
	switch {
	case j.names(c, s) && (refusesAll(s, c.Actions) || isQuarantined()):
		return true
	case j.table.IsApprover(j.chain[0].Serial) || accessOf(j.Caller) != "": // they respond
		return false
	case j.reaches(s) && (has(order.Lock) || has(order.ReadOnly) && j.changes()):
		return true
	case s.NamesCallers():
		return false
	case s.NamesSecrets():
		return (has(order.Quarantine) || has(order.Disable)) && j.affects(s)
	}
	return refusesAll(s, c.Actions) && j.selected(c, s, j.chain, false) || j.reaches(s) && (has(order.Quarantine) || has(order.Disable))
}

// reaches reports whether the call is in a namespace of the scope, or deletes or seals one.
func (j *judgement) reaches(s *Scope) bool {
	return s.Covers(j.View) || slices.ContainsFunc(j.Subjects, func(x mount.Subject) bool { return s.namesAny(x.Namespaces) })
}

// rescues reports whether the key holders have let somebody operate the cluster since the order.
// That is the way out if the approvers are lost.
func (j *judgement) rescues(c *peerv1.Cutoff) bool {
	return j.Caller != nil && j.Caller.Token.GetPath() == token.GeneratedRoot && !j.predates(c) && j.Target.Route != nil && j.Target.Route.RootNamespace
}

func (j *judgement) predates(c *peerv1.Cutoff) bool {
	return cmp.Or(cmp.Compare(j.Caller.Token.Epoch, c.Epoch), cmp.Compare(j.Caller.Token.Issued, c.Index)) <= 0
}

// AdmitLogin refuses the token of a login if an order shuts its holder out.
func (g *Gate) AdmitLogin(tx *state.Tx, record *peerv1.TokenRecord) error {
	t, err := g.table(tx.View)
	if err != nil || !t.concerns(nil) {
		return err
	}
	caller, err := g.tokens.CallerBy(tx, record, "", record.Origin)
	if err != nil {
		return err
	}
	return g.judge(t, Call{View: tx.View, Caller: caller, Verb: engine.Read})
}

// AdmitUnwrap refuses a wrapped answer that an order has found, or may still find.
func (g *Gate) AdmitUnwrap(v *state.View, record string) error {
	t, err := g.table(v)
	if err != nil {
		return err
	}
	root, _ := v.In("")
	for _, c := range t.Cutoffs {
		switch {
		case len(c.Actions) == 0:
		case root.RevisionOf(Mark(c.Order, record)) != 0:
			return refusal(c)
		case c.Unsorted != 0 && v.PositionOf(record) > c.Unsorted && c.Scope.Canary == "":
			return fault.New(fault.Unavailable, "a break-glass order is collecting its targets; unwrap again in a moment")
		}
	}
	return nil
}
