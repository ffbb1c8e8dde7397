package replay

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
)

// maxHolders bounds the ACLs that a round keeps.
const maxHolders = 2000

// holder is what a caller with the policy may do today, and with the proposed text.
type holder struct{ today, proposed *policy.ACL }

// holderOf combines the policies that a caller had at the time with their texts of today. It
// returns nil if templates need an entity that is gone.
func (e *evaluator) holderOf(root *state.View, r *audit.Record, names []string) (*holder, error) {
	// Callers with the same policies share their ACLs, unless templates or grants tell them apart.
	shared := strings.Join(names, " ")
	own := shared + "\x00" + r.Entity + "\x00" + r.Identity.ID
	certified := r.Identity.Kind == "certificate"
	if h, known := e.holders[shared]; known && !certified {
		return h, nil
	}
	if h, known := e.holders[own]; known {
		return h, nil
	}
	home, open := root.In(e.query.NamespaceId)
	if !open {
		return nil, errChanged
	}
	others, err := e.Policies.Parsed(home, slices.DeleteFunc(slices.Clone(names), e.examines))
	for _, name := range names {
		if name != e.query.Name {
			others = with(others, e.examined[name].stored)
		}
	}
	if err == nil && certified {
		others, err = withGrants(home, r.Identity.ID, others)
	}
	if err != nil {
		return nil, err
	}
	today, proposed := others, with(others, e.proposed)
	if slices.Contains(names, e.query.Name) {
		today = with(others, e.stored)
	}
	templated := slices.ContainsFunc(slices.Concat(today, proposed), (*policy.Policy).Templated)
	var subject *policy.Subject
	if templated && r.Entity != "" {
		if subject, err = e.subjectOf(home, r); err != nil || subject == nil {
			return nil, err
		}
	}
	if len(e.holders) >= maxHolders {
		clear(e.holders)
	}
	h := &holder{today: policy.New(today, subject)}
	if e.query.Proposed != nil {
		h.proposed = policy.New(proposed, subject)
	}
	if templated || certified {
		e.holders[own] = h
	} else {
		e.holders[shared] = h
	}
	return h, nil
}

func with(all []*policy.Policy, p *policy.Policy) []*policy.Policy {
	if p == nil {
		return all
	}
	return append(slices.Clip(all), p)
}

// withGrants adds the grants of a certificate, if it still exists.
func withGrants(v *state.View, serial string, policies []*policy.Policy) ([]*policy.Policy, error) {
	for record := range v.Scan(access.CertificatesPrefix+serial, "") {
		cert, err := state.Read(v.Begin(false), record, new(conclavev1.Certificate))
		if err != nil {
			return nil, err
		}
		if cert.Serial == serial {
			grants, err := access.OfGrants(cert.Grants)
			return with(policies, grants), err
		}
	}
	return policies, nil
}

// subjectOf prefers the caller's token, which has the metadata of its own login.
func (e *evaluator) subjectOf(v *state.View, r *audit.Record) (*policy.Subject, error) {
	who, err := e.Tokens.Caller(v, token.Prefix+r.Identity.ID)
	if err != nil {
		return nil, err
	}
	if who != nil && who.Entity != nil {
		return who.Entity.Subject, nil
	}
	entity, err := e.Identities.Find(v.Begin(false), r.Entity)
	if err != nil || entity == nil {
		return nil, err
	}
	return entity.Access().Subject, nil
}
