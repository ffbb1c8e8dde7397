package core

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/stale"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// recorded keeps the audit records of one call (G5): a request and a response record for each
// operation, written before the client hears anything.
type recorded struct {
	requested bool
	// caller is who has logged in.
	caller audit.Identity
	// from is the way from the caller's namespace to that of the request.
	from string
	// givers are who has shared what operations read.
	givers map[*Op]string
	// idle says that the call got an answer that anybody gets, and changed nothing.
	idle bool
	// fetched says that this response was a success, and named that an anonymous route has
	// authenticated the caller.
	fetched, named bool
	// counted says that a refusal is on record as one of many, see trail.Anonymous.
	counted bool
	// tookEffect is set if the request has or may have changed something, even if its records
	// cannot be written.
	tookEffect bool
	records    [2]audit.Record
	end        audit.Position
}

// noteAnonymous notes the outcome of a route for a caller without an identity.
func (r *recorded) noteAnonymous(call *engine.Call, out proto.Message, err error, changed bool) {
	if r.named = call.Client != nil; r.named {
		r.caller = audit.Identity(*call.Client)
	}
	raw, _ := out.(*conclavev1.RawResponse)
	rejected := raw.GetStatus() >= 400
	r.idle = err == nil && !r.named && call.Login == nil && !changed && (rejected || !call.Route.Issues)
	r.fetched = r.idle && !rejected
}

var (
	errAudit  = fault.New(fault.Unavailable, "the audit log cannot be written, so the request was rejected; see the server log")
	errUnsaid = fault.New(fault.Unknown,
		"the audit log cannot be written, so the response is withheld, but the change may have been applied: check before you retry; see the server log")
)

// auditRequest writes the request records before a change is proposed, so that a request without a
// response record has an unknown outcome. A rejected request can also change something, such as a
// count of failed logins.
func (c *call) auditRequest(ctx context.Context, refusal error) error {
	if c.recorded.requested {
		return nil
	}
	c.recorded.requested = true
	p := audit.Position(0)
	for i := range c.request.Ops {
		r := c.record(&c.recorded.records[0], i)
		r.Kind, r.Time, r.Decision = audit.Request, c.began, c.decision(refusal)
		r.Fields = c.requestFields(r.Fields[:0], i)
		var err error
		if p, err = c.append(r); err != nil {
			return c.auditError(err)
		}
	}
	return c.auditError(c.core.cfg.Audit.Written(context.WithoutCancel(ctx), p))
}

// auditResponse writes the response records, and any request records that are still missing. It
// syncs them if the request may have changed something or has issued a credential.
func (c *call) auditResponse(ctx context.Context, a *attempt, revision uint64) error {
	p, issued := audit.Position(0), false
	for i := range c.request.Ops {
		op := &c.request.Ops[i]
		var out proto.Message
		err := a.err
		if err == nil {
			out, err = a.results[i].Output, a.results[i].Err
		}
		if err == nil {
			if failed := c.auditImplied(a, i); failed != nil {
				return failed
			}
		}
		issued = issued || err == nil && op.target.Route != nil && op.target.Route.Issues
		request, response := c.record(&c.recorded.records[0], i), c.record(&c.recorded.records[1], i)
		request.Kind, request.Time, request.Decision = audit.Request, c.began, c.decision(err)
		response.Kind, response.Time, response.Decision = audit.Response, time.Now(), c.decision(err)
		response.Duration = response.Time.Sub(c.began)
		if r := op.target.Route; r == nil || !r.Waits {
			c.core.durations.Took(string(op.Verb), err, response.Duration)
		}
		c.core.readers.Saw(a.tx, a.now, c.identity, c.request.Remote, c.request.Instance, &op.target, out)
		if err == nil {
			c.core.features.Callers.Saw(c.identity, c.request.Remote, a.now)
		}
		if err == nil && len(op.uses) > 0 {
			c.core.usage.Add(&op.target, c.identity, a.now, op.uses)
		}
		if err != nil {
			response.Error = fault.KindOf(err).String()
			if fault.Is(err, fault.Internal) {
				c.core.cfg.Logger.Error("a request failed", "id", c.request.ID, "cause", fault.Detail(err))
			}
			c.logOutage(err)
		} else if revision > 0 {
			response.Revision = strconv.FormatUint(revision, 10)
		}
		response.Fields = trail.Fields(lease.Told(response.Fields[:0], out), lease.Answer(out), false, c.hash())
		for _, fact := range op.facts {
			response.Fields = append(response.Fields, audit.Field{Name: fact.Name, Value: fact.Value})
		}
		response.Fields = stale.Mark(response.Fields, c.request.Age)
		if cause := c.stale.Cause(err); cause != err || response.Decision == "denied" || response.Decision == "limited" {
			response.Fields = append(response.Fields, audit.Field{Name: "reason", Value: trail.ReasonOf(cause)})
		}
		trail.Issued(response, out)
		both := []*audit.Record{request, response}
		if c.recorded.requested {
			both = both[1:]
		}
		if !c.recorded.requested || len(c.request.Ops) > 1 { // otherwise the record still has the fields from auditRequest
			request.Fields = c.requestFields(request.Fields[:0], i)
		}
		response.Input = request.Fields
		for _, name := range [...]string{"entity", readers.InstanceField, "access"} {
			if len(response.Input) > 0 && response.Input[0].Name == name {
				response.Input = response.Input[1:]
			}
		}
		var failed error
		if p, failed = c.append(both...); failed != nil {
			return c.auditError(failed)
		}
	}
	// The caller may be gone, but what happened is written all the same.
	ctx = context.WithoutCancel(ctx)
	if inject.Off("audit-before-response") {
		return nil
	}
	if c.recorded.tookEffect || issued || c.request.writes() && (a.err == nil || fault.Is(a.err, fault.Unknown)) {
		return c.auditError(c.core.cfg.Audit.Synced(ctx, p))
	}
	return c.auditError(c.core.cfg.Audit.Written(ctx, p))
}

// hash is how secret values stand in the records, nil while there are no keys.
func (c *call) hash() func([]byte) []byte {
	if c.keys == nil {
		return nil
	}
	return c.keys.Hash
}

// requestFields appends the input and the caller's entity to the fields of a request record.
func (c *call) requestFields(fields []audit.Field, i int) []audit.Field {
	if c.identity != nil && c.identity.Entity != nil {
		fields = append(fields, audit.Field{Name: "entity", Value: c.identity.Entity.ID})
	}
	fields = readers.WithInstance(fields, c.request.Instance)
	if op := &c.request.Ops[i]; op.access != "" && op.Verb.Changes() && (op.access != impact.Neutral || op.target.Mount == nil || !op.target.Mount.Secrets()) {
		fields = append(fields, audit.Field{Name: "access", Value: string(op.access)})
	}
	if giver := c.recorded.givers[&c.request.Ops[i]]; giver != "" {
		fields = append(fields, audit.Field{Name: sharing.GiverField, Value: redact.Text(giver)})
	}
	if len(c.request.Ops[i].controls) > 0 {
		fields = append(fields, audit.Field{Name: "control_group", Value: "true"})
	}
	return trail.Fields(fields, c.request.Ops[i].message(), true, c.hash())
}

// auditError converts an error of the audit log to the error for the caller.
func (c *call) auditError(err error) error {
	switch {
	case err == nil:
		return nil
	case c.recorded.tookEffect:
		return errUnsaid
	}
	return errAudit
}

// reject audits a request that failed as a whole, and returns the error for its caller.
func (c *call) reject(ctx context.Context, err error) error {
	if failed := c.auditResponse(ctx, &attempt{err: err}, 0); failed != nil {
		return failed
	}
	return err
}

// decision is what was decided about the caller, or nothing when the request failed before anybody
// had asked who it is.
func (c *call) decision(err error) string {
	switch err = c.stale.Cause(err); {
	case fault.Is(err, fault.Denied), fault.Is(err, fault.Unauthenticated):
		return "denied"
	case fault.Is(err, fault.Exhausted):
		return "limited"
	case err != nil && c.identity == nil && !c.recorded.named, c.recorded.idle:
		return ""
	}
	return "allowed"
}

func (c *call) record(r *audit.Record, i int) *audit.Record {
	op := &c.request.Ops[i]
	*r = audit.Record{
		ID: c.request.ID, Edge: c.request.Edge, Remote: c.request.Remote, Namespace: c.request.Namespace,
		Verb: string(op.Verb), Path: trail.BoundedPath(op.Path), Fields: r.Fields,
	}
	if len(c.request.Ops) > 1 {
		r.ID += "/" + strconv.Itoa(i)
	}
	r.Identity = c.recorded.caller
	if c.identity != nil {
		trail.Caller(r, c.identity, c.recorded.from)
	}
	op.about.Describe(r)
	if r.WrapTTL = c.request.WrapTTL; op.Alias != nil {
		r.Requested = trail.BoundedPath(op.Alias.Path)
		if op.Alias.Verb != op.Verb {
			r.RequestedVerb = string(op.Alias.Verb)
		}
	}
	return r
}

// noteMounts finds the mount of each operation for its records.
func (c *call) noteMounts(v *state.View) {
	for i := range c.request.Ops {
		op := &c.request.Ops[i]
		op.about = trail.Operation{}
		if m, rest := c.core.mounts.Of(v, op.Path); m != nil {
			op.about.Mount, op.about.MountType = op.Path[:len(op.Path)-len(rest)], m.Engine.Type
		}
	}
}

// noteCapability finds which capabilities an operation needs, for its records.
func (c *call) noteCapability(a *attempt, t mount.Target, op *Op) {
	op.about.Sudo = t.Route.Sudo
	if op.Verb != engine.Write {
		return
	}
	op.about.Operation = "update"
	if t.Route.Exists != nil {
		call := &engine.Call{Path: t.Rest, Route: t.Route, Now: a.now, Options: t.Mount.Options, Tx: a.tx.Below(t.Mount.Prefix), Cache: &c.core.parsed}
		if exists, err := t.Route.Exists(call); err == nil && !exists {
			op.about.Operation = "create"
		}
	}
}

// append adds records of the call to the log and returns the position after all of them.
func (c *call) append(records ...*audit.Record) (audit.Position, error) {
	for _, r := range records {
		// Paths that differ only in what looks like a password must stay distinct.
		if path := r.Path; trail.Redact(r).Path != path && c.keys != nil {
			r.Fields = append(r.Fields, audit.Field{Name: "unredacted_path", Hash: c.keys.Hash([]byte(path))})
		}
	}
	if c.identity == nil && records[0].Decision != "allowed" {
		announced := c.recorded.requested && records[0].Kind == audit.Response // then its request is on record
		limit := &c.core.anonymous
		if c.recorded.fetched && records[len(records)-1].Error == "" {
			limit = &c.core.fetches
		}
		if !announced && !c.recorded.counted && !limit.Admit(c.request.Remote, time.Now()) {
			c.recorded.counted = true
		}
		if c.recorded.counted {
			c.recorded.requested = false
			return c.recorded.end, nil
		}
		for _, r := range records {
			trail.Shorten(r)
		}
	}
	p, err := c.core.cfg.Audit.Append(records...)
	c.recorded.end = p
	return p, err
}

// tellCounts writes how many anonymous requests were counted instead of logged. Successful ones
// have a limit of their own, so that clients polling a CRL do not hide rejected requests.
func (c *Core) tellCounts() {
	c.anonymous.Tell(c.cfg.Audit, "sys/refusals")
	c.fetches.Tell(c.cfg.Audit, "sys/fetches")
}
