package core

import (
	"cmp"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// admit judges an operation by the break-glass orders in force.
func (c *call) admit(a *attempt, t mount.Target, op *Op) error {
	return c.core.cutoffs.Admit(c.judged(a, t, op))
}

func (c *call) judged(a *attempt, t mount.Target, op *Op) cutoff.Call {
	return cutoff.Call{View: a.tx.View, Now: a.now, Caller: c.identity, Remote: c.request.Remote, Verb: op.Verb, Target: t}
}

// shared reports whether somebody has shared with the caller what their policies do not allow.
func (c *call) shared(a *attempt, t mount.Target, op *Op, own policy.Reason) (bool, error) {
	q := policy.Question{Path: op.Path, Capability: policy.Read, Now: a.now, WrapTTL: c.request.WrapTTL}
	q.Parameters = func() []engine.Parameter { return op.parameters(t.Route) }
	giver, err := c.core.sharing.Giver(c.judged(a, t, op), q, own)
	if err != nil || giver == nil {
		return false, err
	}
	if c.recorded.givers == nil {
		c.recorded.givers = map[*Op]string{}
	}
	c.recorded.givers[op] = sharing.NameOf(giver)
	return true, nil
}

// permit authorises an operation: what no rule allows is denied.
func (c *call) permit(a *attempt, t mount.Target, found bool, op *Op) error {
	if err := c.admit(a, t, op); err != nil {
		return err
	}
	q := policy.Question{Path: a.from + op.Path, Capability: access.CapabilityOf(op.Verb), Now: a.now, WrapTTL: c.request.WrapTTL, Parameters: func() []engine.Parameter { return op.parameters(t.Route) }}
	q.Approvable, op.controls, op.controlled = true, nil, nil
	if found {
		if t.Route.Sudo {
			q.Capability |= policy.Sudo
		}
		c.noteCapability(a, t, op)
		if c.identity.ACL.Pinned(&q) {
			input, _ := op.decode(t.Route) // without an input the call fails even if it is allowed
			var err error
			if q.Environments, err = t.Environments(c.engineCall(a, t), input); err != nil {
				return err
			}
		}
		if role, anyCase := c.core.mounts.RoleName(a.tx.View, op.Path); anyCase {
			asked := q
			if t.Route.Exists != nil && !role.Taken(role.Name) {
				asked.Capability = policy.Create
			}
			q.Path = c.identity.ACL.Spelling(asked, strings.Count(a.from+role.Before, "/"), role.Taken)
		}
		if t.Route.Exists != nil {
			if err := c.createOrUpdate(a, t, op, &q); err != nil {
				return err
			}
		}
	}
	pages := found && op.Verb == engine.List
	if pages {
		q.Limit = op.names(t.Route, 0)
	}
	own := q
	if found && op.Alias != nil {
		q = c.core.mounts.Deciding(a.tx.View, c.identity.ACL, t, a.from, op.Alias, q)
	}
	other := t.StandsFor(q.Path)
	if other != "" {
		q = c.identity.ACL.Stricter(q, other)
	}
	d := c.identity.ACL.Decide(&q)
	if d.Allowed {
		controlled := q
		controlled.Path = cmp.Or(other, q.Path)
		c.noteControls(op, own, controlled)
		c.stale.Permit(c.identity.ACL, &q)
		if pages {
			op.names(t.Route, d.Limit)
		}
		return nil
	}
	if shared, err := c.shared(a, t, op, d.Reason); shared || err != nil {
		return err
	}
	// Audit records tell which rule it was. Who may ask for it hears it at once; others hear what
	// to do.
	why := trail.Reason(c.identity.ACL.Reason(&q))
	if c.identity.May(policy.Read, "sys/policies/why-self", a.now) {
		return fault.Wrap(why, fault.Denied, "%s", why)
	}
	return fault.Wrap(why, fault.Denied, "%s %q may not %s %s; an operator can see the reason with 'conclave policy why'",
		c.identity.Kind, c.identity.Name, q.Capability, q.Path)
}

// createOrUpdate makes the question one for the capability create if what is written does not exist
// yet. Who has neither capability, or both, is judged without a look: nobody else learns from a
// denial whether something is there.
func (c *call) createOrUpdate(a *attempt, t mount.Target, op *Op, q *policy.Question) error {
	creates := *q
	creates.Capability = q.Capability&^policy.Update | policy.Create
	updates := c.allows(a, t, op, *q)
	if updates == c.allows(a, t, op, creates) {
		return nil
	}
	exists, err := t.Route.Exists(c.engineCall(a, t))
	if a.replayed { // then it is there because of the call itself
		exists = updates
	}
	if err == nil && !exists {
		*q = creates
	}
	return err
}

// allows answers a question about an operation, under its alias too.
func (c *call) allows(a *attempt, t mount.Target, op *Op, q policy.Question) bool {
	if op.Alias != nil {
		q = c.core.mounts.Deciding(a.tx.View, c.identity.ACL, t, a.from, op.Alias, q)
	}
	if other := t.StandsFor(q.Path); other != "" {
		q = c.identity.ACL.Stricter(q, other)
	}
	return c.identity.ACL.Decide(&q).Allowed
}

// veiled returns what an operation may read of a mount.
func (c *call) veiled(a *attempt, t mount.Target, op *Op, tx engine.Tx) engine.Tx {
	if c.identity == nil || !op.Verb.Lists() || !t.Mount.Secrets() {
		return tx
	}
	if sees := c.identity.Sees(a.from+op.Path, access.CapabilityOf(op.Verb), a.now); sees != nil {
		return access.Redact(tx, sees)
	}
	return tx
}
