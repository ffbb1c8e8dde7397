package replay

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

// recorded is a request from the log, in today's state.
type recorded struct {
	*audit.Record
	mounts  *mount.Router
	request mount.Request
}

type decision struct {
	question policy.Question
	// rules decide the request, and related are those of all its paths.
	rules, related []*policy.Rule
	// allowed means nothing if the rules need the request's parameters.
	allowed, needsParameters bool
}

func (c *recorded) decide(acl *policy.ACL) (d decision, err error) {
	r := c.request
	r.WrapTTL, r.Approvable = c.WrapTTL, c.Field("control_group") != "" // a new control group would stop the other requests
	if c.Operation == "create" {
		r.Capability = policy.Create
	}
	if c.Sudo { // its mount may be gone
		r.Capability |= policy.Sudo
	}
	if r.Limit, _ = strconv.Atoi(c.Field("limit")); c.hasParameters() {
		r.Parameters = func() []engine.Parameter { d.needsParameters = true; return nil }
	}
	if c.Requested != "" || c.RequestedVerb != "" {
		r.Alias = &mount.Alias{Verb: engine.Verb(cmp.Or(c.RequestedVerb, c.Verb)), Path: c.Requested}
	}
	fromInput := false // whether the input chose an environment that the log lacks
	q, err := c.mounts.Question(acl, r, func() ([]string, error) {
		known, partial, err := r.PredictEnvironments()
		if given := c.Field("environment"); given != "" && (known != nil || partial) {
			return append(slices.Clip(known), given), err
		}
		fromInput = partial
		return known, err
	})
	d.allowed = acl.Decide(&q.Question).Allowed
	d.needsParameters = d.needsParameters || fromInput && d.allowed
	d.question, d.rules, d.related = q.Question, acl.Governing(&q.Question), slices.Concat(acl.Governing(&q.Own), acl.Governing(&q.Other))
	for i := range q.Synonyms {
		d.related = append(d.related, acl.Governing(&q.Synonyms[i])...)
	}
	return d, err
}

// hasParameters is false for a read without any, which is the only request whose input is certain.
func (c *recorded) hasParameters() bool {
	return c.Verb != string(engine.Read) || slices.ContainsFunc(c.Fields, func(f audit.Field) bool { return f.Name != "entity" })
}

// example leaves out the paths of child namespaces, whose logs the caller may not be allowed to
// search.
func (c *recorded) example(d decision) string {
	capability := (d.question.Capability &^ policy.Sudo).String()
	if c.request.From != "" {
		return capability + " in the namespace " + strings.TrimSuffix(c.request.From, "/")
	}
	return capability + " " + c.Path
}
