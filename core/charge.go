package core

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// charge takes what the request costs from the budgets that it falls under, the first time that it
// is computed on this node.
func (c *call) charge(a *attempt, at *state.Chain) error {
	if !c.charged && !c.request.standing {
		c.charged = true
		bill := quota.Bill{At: at, Operations: len(c.request.Ops), Request: a, Caller: c.identity, Remote: c.request.Remote}
		c.quotaErr = c.core.quotas.Charge(&bill, c.began)
	}
	return c.quotaErr
}

// Path implements quota.Request. That of a login has the one form of the user name, or each
// spelling had a budget.
func (a *attempt) Path(operation int) string {
	c, op := a.call, &a.call.request.Ops[operation]
	if c.identity == nil {
		switch t, found := c.core.mounts.Resolve(a.tx.View, op.Verb, op.Path, op.fits); {
		case found && t.Mount.Engine.Auth.DirectoryNames:
			return strings.TrimSuffix(op.Path, t.Rest) + engine.NameKey(t.Rest)
		case found && t.Mount.Engine.Auth.UserNames:
			if name, err := engine.UserName(t.Rest); err == nil {
				return strings.TrimSuffix(op.Path, t.Rest) + name
			}
		}
	}
	return op.Path
}

// Cost implements quota.Request. An input is decoded only for a caller who may send it.
func (a *attempt) Cost(operation int) int {
	c, op := a.call, &a.call.request.Ops[operation]
	if c.identity == nil || op.Verb != engine.Write {
		return 1
	}
	t, found := c.core.mounts.Resolve(a.tx.View, op.Verb, op.Path, op.fits)
	if !found || t.Route.Cost == nil {
		return 1
	}
	if path := a.from + op.Path; !c.identity.Has(policy.Update, path, a.now) && !c.identity.Has(policy.Create, path, a.now) {
		return 1
	}
	input, err := op.decode(t.Route)
	if err != nil {
		return 1
	}
	return max(t.Route.Cost(input), 1)
}

// Mends implements quota.Request.
func (a *attempt) Mends() bool {
	c, op := a.call, &a.call.request.Ops[0]
	if len(c.request.Ops) > 1 || c.identity == nil || !c.identity.Has(access.CapabilityOf(op.Verb), a.from+op.Path, a.now) {
		return false
	}
	t, found := c.core.mounts.Resolve(a.tx.View, op.Verb, op.Path, op.fits)
	return found && t.Route.Unmetered
}

// hasLimitedUses reports whether the caller's token has a limited number of uses. Even a read then
// changes the state.
func (c *call) hasLimitedUses() bool {
	return c.identity != nil && c.identity.Token.GetUses() != 0 && c.request.as == nil
}

// spendUses takes one use for each operation from a token with limited uses, and deletes the token
// with its last use. The transaction is conditional on the token's record, so no use is spent
// twice.
func (c *call) spendUses(a *attempt) error {
	if !c.hasLimitedUses() {
		return nil
	}
	tx, path := c.identity.Home(a.tx), c.identity.Record
	left, cost := c.identity.Token.Uses, uint32(len(c.request.Ops))
	switch {
	case left < cost:
		return fault.New(fault.Denied, "the token has %d uses left, but this request needs %d", left, cost)
	case left == cost:
		tx.Delete(path)
		return nil
	}
	record := proto.CloneOf(c.identity.Token)
	record.Uses -= cost
	b, err := proto.Marshal(record)
	if err != nil {
		return err
	}
	tx.Put(path, &engine.Record{Index: *tx.View.Index(path), Value: b})
	return nil
}

// spendOnFailure makes a failed call cost as much as one that succeeds, or a token for one use
// could be used to try things out.
func (c *call) spendOnFailure(a *attempt) {
	if a.commitOnError || !c.hasLimitedUses() || c.notePending(a.err) || inject.Off("failed-uses") {
		return
	}
	a.tx.Reset()
	if err := c.spendUses(a); err != nil {
		a.err = err
		return
	}
	a.commitOnError = true
}
