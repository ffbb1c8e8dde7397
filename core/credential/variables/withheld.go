package variables

import (
	"path"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// IsWithheld reports whether an approval requirement keeps the service of a config from starting.
func (s *Store) IsWithheld(v *state.View, now time.Time, config reference.Place) bool {
	if v.RevisionOf(required.Fence) == 0 {
		return false
	}
	exists := func(record string) bool { return v.RevisionOf(record) != 0 }
	return slices.ContainsFunc(s.Exempt(v.Begin(false), now, guard.Bookkeeping).requirementsFor(config), exists)
}

// requirementsFor returns the records of the requirements that would cover a config, or a secret
// that its variables use.
func (q *Query) requirementsFor(config reference.Place) (records []string) {
	places := map[reference.Place]bool{}
	for _, v := range q.resolved(config) {
		places[config] = true
		for _, source := range v.Sources {
			places[source.Place] = true
		}
	}
	for p := range places {
		m, _ := q.Mounts.Of(q.Tx.View, p.Mount)
		if m == nil {
			continue
		}
		name := p.Path
		if route := m.Engine.Revealing(); p.Static && route != nil {
			name = route.Reveals.Record + path.Base(p.Path)
		}
		records = append(records, required.Candidates(m.Prefix, name)...)
	}
	return records
}

// checkRequirement rejects a new requirement that would stop a service. One without an identity
// runs only as a person, who can ask for approval.
func (c *comparison) checkRequirement(record string) error {
	v := c.before.Tx.View
	var stopped []referrer
	for at := range v.Scan(AppsPrefix, "") {
		app, err := state.Read(c.before.Tx, at, new(peerv1.AppRecord))
		if err != nil {
			return err
		}
		config, exists := ConfigOf(v, at[len(AppsPrefix):])
		hasIdentity := app.App.GetIdentity() != "" || len(app.Further) > 0
		if exists && hasIdentity && slices.Contains(c.before.requirementsFor(config), record) {
			r := referrer{config: config}
			r.add("", "")
			stopped = append(stopped, r)
		}
	}
	if services := reference.Services(c.caller.disclose(stopped, anyDependent)); services != "" {
		return fault.New(fault.Precondition, "%s would no longer start, because a program cannot wait for approval; to have changes reviewed, "+
			"make the writers viewers, who propose them; to restrict people, use a control_group in their policy", services)
	}
	return nil
}
