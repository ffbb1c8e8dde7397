package effective

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/span"
)

// hit is access of a principal to a secret. Exactly one of question, share and indirect is set.
type hit struct {
	who    *Principal
	access kinds
	// question is one that acl allows.
	question  *policy.Question
	acl       *policy.ACL
	share     *sharing.Share
	indirect  string
	condition string
}

// hits returns all access to a secret.
func (g *Graph) hits(s *Secret, ways []way) []hit {
	return withIndirect(s, ways, append(g.direct(s, ways), g.byShares(s, ways)...))
}

func (g *Graph) request(s *Secret, w way) mount.Request {
	r := g.store.Mounts.Request(s.in.View, "", w.path, w.capability, g.Now)
	if r.Approvable = true; s.mount != nil {
		r.Environments = []string{s.pinned}
	}
	if w.access == relabel {
		r.Environments = append(r.Environments, each)
	}
	return r
}

// question asks about a request at the path that it has in the namespace of an ACL.
func (g *Graph) question(acl *policy.ACL, r mount.Request, path string) mount.Question {
	r.From, r.Path = strings.TrimSuffix(path, r.Path), path
	q, _ := g.store.Mounts.Question(acl, r, func() ([]string, error) {
		all, _ := r.FindEnvironments(nil) // without them, more rules apply
		return all, nil
	})
	return q
}

// direct returns the access that policies grant.
func (g *Graph) direct(s *Secret, ways []way) (all []hit) {
	elsewhere := map[*policy.ACL]kinds{} // what it grants in another environment
	for _, w := range ways {             // relabeling comes last
		r := g.request(s, w)
		for holders, path := range s.in.candidates(w.path) {
			acl := holders[0].Caller.ACL
			q := g.question(acl, r, path)
			d := acl.Decide(&q.Question)
			if d.Reason == policy.OtherEnvironment {
				elsewhere[acl] |= w.access &^ relabel
			}
			h := hit{access: w.access, question: new(q.Question), acl: acl, condition: joined(conditionOf(d), approvalOf(r, acl, &q))}
			if w.access == relabel {
				h = hit{access: elsewhere[acl], indirect: "can change the secret's environment"}
			}
			if !d.Possible() || h.access == 0 {
				continue
			}
			for _, h.who = range holders {
				all = append(all, h)
			}
		}
	}
	return all
}

func conditionOf(d policy.Decision) string {
	switch d.Reason {
	case policy.WrappingTTL:
		return "with response wrapping"
	case policy.ParameterMissing:
		return "with the parameter " + d.Parameter
	}
	return ""
}

func (s *Secret) needsApproval() bool {
	return s.mount != nil && guard.ReadNeedsApproval(s.in.View, s.mount, s.name)
}

func approvalOf(r mount.Request, acl *policy.ACL, q *mount.Question) string {
	isRequired := r.View.RevisionOf(required.Fence) != 0 && len(guard.Requirements(r.View, r.Target.AppendSubjects(nil, r.View))) > 0
	if isRequired || len(q.Controls(acl)) > 0 {
		return "with approval"
	}
	return ""
}

func (g *Graph) byShares(s *Secret, ways []way) (all []hit) {
	for _, share := range s.in.shares[s.Local()] {
		for _, p := range g.receivers[share.Receiver] {
			if !s.in.Inside(p.home.Namespace()) || s.needsApproval() {
				continue
			}
			q := g.question(p.Caller.ACL, g.request(s, ways[0]), s.in.pathFrom(p.home, ways[0].path))
			if d := p.Caller.ACL.Decide(&q.Question); d.Allowed || sharing.Supplements(d.Reason) {
				all = append(all, hit{who: p, access: read, share: &share, condition: "until " + span.Date(share.Expires)})
			}
		}
	}
	return all
}

// byClaims returns the access of roles whose templates a login could fill to match the secret.
func (g *Graph) byClaims(s *Secret, ways []way) (all []hit) {
	for _, p := range g.Principals {
		if p.claims == "" || !s.in.Inside(p.home.Namespace()) {
			continue
		}
		for _, w := range ways {
			r, path := g.request(s, w), s.in.pathFrom(p.home, w.path)
			if q := g.question(p.Caller.ACL, r, path); w.access == relabel || p.Caller.ACL.Decide(&q.Question).Possible() {
				continue
			}
			for _, a := range p.Caller.ACL.Assumptions(p.claims, path) {
				if q := g.question(a.ACL, r, path).Question; a.ACL.Decide(&q).Possible() {
					all = append(all, hit{who: p, access: w.access, question: &q, acl: a.ACL, condition: "if " + a.Values})
				}
			}
		}
	}
	return all
}

// withIndirect adds the administrators, and all who can obtain the credentials of a principal with
// access, in any number of steps.
func withIndirect(s *Secret, ways []way, all []hit) []hit {
	var possible kinds
	for _, w := range ways {
		possible |= w.access &^ relabel
	}
	gained := map[*Principal]kinds{}
	gain := func(e escalation, k kinds) {
		if k &^= gained[e.by]; k != 0 {
			gained[e.by] |= k
			h := hit{who: e.by, access: k, indirect: e.how}
			if k&read != 0 && s.needsApproval() {
				h.condition = "reading needs approval"
			}
			all = append(all, h)
		}
	}
	for in := s.in; in != nil; in = in.parent {
		for _, e := range in.administrators {
			gain(e, possible)
		}
	}
	for in := s.in; in != nil && s.mount != nil; in = in.parent {
		for _, x := range slices.Concat(in.disposers[s.mount], in.disposers[nil]) {
			gain(x.escalation, possible&x.access)
		}
	}
	for i := 0; i < len(all); i++ {
		for _, e := range all[i].who.obtainers {
			gain(e, all[i].access)
		}
	}
	return all
}

// origins yields the assignments behind a hit, each with its rule if it has one.
func (h *hit) origins(yield func(source, *policy.Rule) bool) {
	p := h.who
	switch {
	case h.share != nil:
		yield(source{link: link{kind: shared, holder: h.share.Record}, identity: p.Identity, name: p.Name, through: "shared by " + h.share.Giver, actor: p.entityID()}, nil)
	case h.indirect != "":
		yield(source{link: link{kind: manual, holder: p.Identity}, identity: p.Identity, through: h.indirect}, nil)
	case p.Caller.IsRoot():
		s := p.sources[0]
		s.policy = access.Root
		yield(s, nil)
	default:
		for _, rule := range h.acl.Granting(h.question) {
			for _, s := range p.sources {
				if s.policy == rule.Policy && !yield(s, rule) {
					return
				}
			}
		}
	}
}
