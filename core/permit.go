package core

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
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

// permit authorizes an operation: what no rule allows is denied.
func (c *call) permit(a *attempt, t mount.Target, found bool, op *Op) error {
	if err := c.admit(a, t, op); err != nil {
		return err
	}
	r := mount.Request{View: a.tx.View, From: a.from, Target: t, Alias: op.Alias}
	r.Question = policy.Question{Path: a.from + op.Path, Capability: access.CapabilityOf(op.Verb), Now: a.now, WrapTTL: c.request.WrapTTL, Approvable: true}
	r.Parameters = func() []engine.Parameter { return op.parameters(t.Route) }
	if op.controls, op.controlled = nil, nil; found {
		c.noteCapability(a, t, op)
	}
	if found && t.Route.Synonyms != nil {
		r.Input = func() proto.Message {
			input, _ := op.decode(t.Route)
			return input
		}
	}
	pages := found && op.Verb == engine.List
	if pages {
		r.Limit = op.names(t.Route, 0)
	}
	q, err := c.core.mounts.Question(c.identity.ACL, r, func() ([]string, error) {
		input, _ := op.decode(t.Route) // without an input the request fails even if it is allowed
		return t.Environments(c.engineCall(a, t), input)
	})
	if err == nil && found && t.Route.Exists != nil {
		err = c.createOrUpdate(a, r, &q)
	}
	if err != nil {
		return err
	}
	d := c.identity.ACL.Decide(&q.Question)
	if d.Allowed {
		c.noteControls(op, q)
		c.stale.Permit(c.identity.ACL, &q.Question)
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
	why := trail.Reason(c.identity.ACL.Reason(&q.Question))
	text := why.Error()
	if !c.identity.May(policy.Read, "sys/policies/why-self", a.now) {
		text = fmt.Sprintf("%s %q may not %s %s; an operator can see the reason with 'conclave policy why'", c.identity.Kind, c.identity.Name, q.Capability, q.Path)
	}
	if loss := c.identity.ExplainLoss(&q.Question); loss != "" {
		return fault.Wrap(why, fault.Denied, "%s; %s", loss, text)
	}
	return fault.Wrap(why, fault.Denied, "%s", c.core.access.Denial(a.tx.View, c.identity, q.Question, d.Reason, text))
}

// createOrUpdate asks for the create capability if the object does not exist. It does not check
// that for a caller with neither capability or both, so a denial does not reveal what exists.
func (c *call) createOrUpdate(a *attempt, r mount.Request, q *mount.Question) error {
	creates := c.core.mounts.Creating(c.identity.ACL, r, *q)
	updates := c.identity.ACL.Decide(&q.Question).Allowed
	if updates == c.identity.ACL.Decide(&creates.Question).Allowed {
		return nil
	}
	exists, err := r.Target.Route.Exists(c.engineCall(a, r.Target))
	if a.replayed { // then it is there because of the call itself
		exists = updates
	}
	if err == nil && !exists {
		*q = creates
	}
	return err
}

// veiled returns what an operation may read of a mount.
func (c *call) veiled(a *attempt, t mount.Target, op *Op, tx engine.Tx) engine.Tx {
	if c.identity == nil || !op.Verb.Lists() || !t.Mount.Secrets() {
		return tx
	}
	if sees := c.identity.Sees(a.from+op.Path, access.CapabilityOf(op.Verb), a.now); sees != nil {
		tx = access.Redact(tx, sees)
	}
	if t.Mount.Engine.Type != "kv" || c.identity.IsRoot() {
		return tx
	}
	list, _ := op.message().(*conclavev1.ListRequest)
	return c.listing(a, t, op, t.Route.Pattern == "search/*" || list.GetRecursive()).Redact(tx)
}

// listing describes a list or a directory watch in a KV mount.
func (c *call) listing(a *attempt, t mount.Target, op *Op, recursive bool) access.Listing {
	at := a.from + strings.TrimSuffix(strings.TrimSuffix(op.Path, t.Route.Path(t.Rest)), "/") + "/"
	l := access.Listing{
		ACL: c.identity.ACL, Question: policy.Question{Path: a.from + op.Path, Capability: access.CapabilityOf(op.Verb), Now: a.now},
		Metadata: at, Data: at, Directory: t.Rest, Recursive: recursive, Counterpart: t.StandsFor(a.from + op.Path),
	}
	if t.Mount.Engine.Type == "kv" {
		l.Metadata, l.Data = at+"metadata/", at+"data/"
	}
	q := l.Question
	if l.Counterpart != "" {
		q.Added = strings.TrimSuffix(t.Route.Pattern, "/*")
	}
	l.AsInVault = op.Verb == engine.List && l.ACL.LimitedToVault(&q) // a rule with scan is not from Vault
	return l
}
