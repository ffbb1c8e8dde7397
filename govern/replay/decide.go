package replay

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// recorded is a request from the log, in today's state.
type recorded struct {
	*audit.Record
	mounts *mount.Router
	view   *state.View
	from   string
	now    time.Time
	target mount.Target
	found  bool
}

type decision struct {
	question policy.Question
	rules    []*policy.Rule
	// allowed means nothing if the rules need the request's parameters.
	allowed, needsParameters bool
}

// decide asks an ACL what core's permit would ask it.
func (c *recorded) decide(acl *policy.ACL) (d decision, err error) {
	q := policy.Question{Path: c.from + c.Path, Capability: access.CapabilityOf(engine.Verb(c.Verb)), Now: c.now, WrapTTL: c.WrapTTL}
	q.Approvable = c.Field("control_group") != "" // a new control group would stop the other requests
	if c.Operation == "create" {
		q.Capability = policy.Create
	}
	if c.Sudo {
		q.Capability |= policy.Sudo
	}
	if q.Limit, _ = strconv.Atoi(c.Field("limit")); c.hasParameters() {
		q.Parameters = func() []engine.Parameter { d.needsParameters = true; return nil }
	}
	if c.found {
		if q.Environments, err = c.environments(acl, &q); err != nil {
			return d, err
		}
		if role, anyCase := c.mounts.RoleName(c.view, c.Path); anyCase {
			q.Path = acl.Spelling(q, strings.Count(c.from+role.Before, "/"), role.Taken)
		}
		if c.Requested != "" || c.RequestedVerb != "" {
			q = c.mounts.Deciding(c.view, acl, c.target, c.from, &mount.Alias{Verb: engine.Verb(cmp.Or(c.RequestedVerb, c.Verb)), Path: c.Requested}, q)
		}
	}
	d.allowed = acl.Decide(&q).Allowed
	d.question, d.rules = q, acl.Governing(&q)
	return d, nil
}

// hasParameters is false for a read without any, which is the only request whose input is certain.
func (c *recorded) hasParameters() bool {
	return c.Verb != string(engine.Read) || slices.ContainsFunc(c.Fields, func(f audit.Field) bool { return f.Name != "entity" })
}

func (c *recorded) environments(acl *policy.ACL, q *policy.Question) ([]string, error) {
	if !acl.Pinned(q) {
		return nil, nil
	}
	t := c.target
	all, err := t.Environments(&engine.Call{Path: t.Rest, Route: t.Route, Now: c.now, Options: t.Mount.Options, Tx: c.view.Begin(false).Below(t.Mount.Prefix)}, nil)
	if given := c.Field("environment"); given != "" && all != nil {
		all = append(slices.Clip(all), given)
	}
	return all, err
}

// example leaves out the paths of child namespaces, whose logs the caller may not be allowed to
// search.
func (c *recorded) example(d decision) string {
	capability := (d.question.Capability &^ policy.Sudo).String()
	if c.from != "" {
		return capability + " in the namespace " + strings.TrimSuffix(c.from, "/")
	}
	return capability + " " + c.Path
}
