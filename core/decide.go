package core

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// decide finds what an authorized operation affects, and returns its denial or what must be
// approved.
func (c *call) decide(a *attempt, op *Op, call *engine.Call) (d approval.Decision, err error) {
	if op.target.Route.Open {
		call.Permit = func(r engine.ImpliedRequest) error {
			_, err := c.permitOne(a, r)
			return err
		}
	}
	effects, err := c.core.guard.EffectsOf(a.subjects[:0], a.tx.View, op.target, call, op.message())
	if err != nil {
		return d, err
	}
	op.access, d.Subjects = effects.Access, effects.Subjects
	if err := c.permitImplied(a, op, effects.Implied); err != nil {
		return d, err
	}
	for _, s := range d.Subjects {
		if err := c.inheritFromIncluders(a, op, s); err != nil {
			return d, err
		}
	}
	if len(d.Subjects) > 0 {
		a.tx.Guard(required.Fence)
	}
	judged := c.judged(a, op.target, op)
	judged.Subjects, judged.Access = d.Subjects, op.access
	if op.access == impact.Withdraws { // or a quarantined caller could disable the approvers
		judged.Access = op.target.Route.Impact.Access
	}
	d.Requirements, err = c.core.guard.Decide(judged)
	return d, err
}

// inheritFromIncluders applies to a change of a shared set the control groups and denies of each
// service that includes it: those for writing its variables, and those for the same route. It
// requires no capability there. See docs/internals/design/secrets.md#approvals-of-includers.
func (c *call) inheritFromIncluders(a *attempt, op *Op, set mount.Subject) error {
	if c.identity == nil || c.identity.IsRoot() {
		return nil
	}
	includers, err := c.core.variables.IncludersOf(a.tx, a.now, set)
	for _, s := range includers {
		at := a.from + c.core.mounts.PathOf(s.View, s.Mount.Prefix) + "/"
		q := policy.Question{Path: at + "data/" + s.Name, Capability: policy.Update | policy.Patch, Now: a.now}
		q.Environments = []string{s.View.Index(s.Mount.Prefix + s.Name).Environment}
		questions := []policy.Question{q}
		if set.Route != nil && !set.Tree {
			q.Path, q.Capability = at+set.Route.Path(s.Name), access.CapabilityOf(op.Verb)
			questions = append(questions, q)
		}
		for _, q := range questions {
			if c.identity.ACL.Decide(&q).Reason == policy.Denied {
				return fault.Wrap(trail.Reason(c.identity.ACL.Reason(&q)), fault.Denied,
					"permission denied: a policy denies you this change in a service that includes the shared set; ask another member of the team to make it")
			}
			for _, f := range c.identity.ACL.Controls(&q) {
				if !slices.Contains(op.controls, f) {
					op.controls = append(op.controls, f)
				}
			}
		}
	}
	return err
}

// implied is an authorized engine.ImpliedRequest.
type implied struct {
	*Op
	output proto.Message
}

// permitImplied authorizes each request as if the caller had sent it. The operation inherits their
// control groups.
func (c *call) permitImplied(a *attempt, op *Op, requests []engine.ImpliedRequest) error {
	if len(requests) == 0 {
		return nil
	}
	if c.identity == nil {
		return access.ErrAnonymous
	}
	// Only a rule for exactly the route's path applies: one for "sys/*" never covered these
	// requests.
	q := &policy.Question{Path: a.from + op.Path, Capability: policy.Update, Now: a.now}
	if op.controls = nil; c.identity.ACL.Decide(q).Rule == q.Path {
		if err := approval.CheckNotDenied(c.identity, q.Path, a.now); err != nil {
			return err
		}
		op.controls = c.identity.ACL.Controls(q)
	}
	for _, r := range requests {
		one, err := c.permitOne(a, r)
		if err != nil {
			return err
		}
		op.controls, op.implied = append(op.controls, one.controls...), append(op.implied, implied{one, r.Output})
	}
	return nil
}

func (c *call) permitOne(a *attempt, r engine.ImpliedRequest) (*Op, error) {
	if c.identity == nil {
		return nil, access.ErrAnonymous
	}
	one := &Op{Verb: r.Verb, Path: r.Path, Input: r.Input}
	var found bool
	if one.target, found = c.core.mounts.Resolve(a.tx.View, one.Verb, one.Path, one.fits); found {
		_, rest := c.core.mounts.Of(a.tx.View, one.Path)
		one.about.Mount, one.about.MountType = strings.TrimSuffix(one.Path, rest), one.target.Mount.Engine.Type
	}
	return one, c.permit(a, one.target, found, one)
}

// auditImplied records the implied requests of a successful operation under their own paths, where
// searches and SIEM rules expect them.
func (c *call) auditImplied(a *attempt, i int) error {
	op := &c.request.Ops[i]
	for n, one := range op.implied {
		c.core.readers.Saw(a.tx, a.now, c.identity, c.request.Remote, c.request.Instance, &one.target, one.output)
		request := c.record(new(audit.Record), i)
		request.ID, request.Verb, request.Path = request.ID+"/"+strconv.Itoa(n), string(one.Verb), one.Path
		request.Kind, request.Time, request.Decision = audit.Request, c.began, "allowed"
		one.about.Describe(request)
		response := *request
		response.Kind, response.Time = audit.Response, time.Now()
		if c.identity.Entity != nil {
			request.Fields = append(request.Fields, audit.Field{Name: "entity", Value: c.identity.Entity.ID})
		}
		request.Fields = append(readers.WithInstance(request.Fields, c.request.Instance), audit.Field{Name: "implied_by", Value: op.Path})
		request.Fields = trail.Fields(request.Fields, op.message(), true, c.hash())
		if _, err := c.append(request, &response); err != nil {
			return c.auditError(err)
		}
	}
	return nil
}
