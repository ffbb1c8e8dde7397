package effective

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
)

// Assignment is a stored link that gives access to some secrets.
type Assignment struct {
	*conclavev1.ReviewedGrant
	access kinds
	// classes are those that Secrets includes.
	classes [][]*Secret
}

// Repeats reports whether the assignment gives all the access of an earlier grant to its example.
func (a *Assignment) Repeats(earlier *conclavev1.ReviewedGrant) bool {
	lacks := func(kind string) bool { return !slices.Contains(a.Access, kind) }
	if slices.ContainsFunc(earlier.Access, lacks) {
		return false
	}
	return slices.ContainsFunc(slices.Concat(a.classes...), func(s *Secret) bool { return s.Path == earlier.Example })
}

// placedLink is a link and its namespace.
type placedLink struct {
	in *Space
	link
}

// id stays the same while the link exists.
func (l placedLink) id() string {
	return fmt.Sprintf("%.6x", sha256.Sum256(fmt.Appendf(nil, "%q %q", l.in.Namespace(), l.link)))
}

// HasOwner reports whether the secret has an owner label. Every secret matches the empty one.
func (s *Secret) HasOwner(owner string) bool { return owner == "" || engine.SameLabel(owner, s.Owner) }

// Assignments returns the links that give access to an owner's secrets, sorted by identity.
func (g *Graph) Assignments(owner string) ([]*Assignment, error) {
	found := map[placedLink]*Assignment{}
	all, err := g.samples(true)
	if err != nil {
		return nil, err
	}
	err = g.eachClass(all, func(s *Secret) bool { return s.HasOwner(owner) }, func(secrets []*Secret, hits []hit) error {
		reads, err := g.lastReads(secrets)
		for _, h := range hits {
			for s := range h.origins {
				at := placedLink{h.who.home, s.link}
				if s.kind == shared {
					at.in = secrets[0].in
				}
				if found[at] == nil {
					found[at] = newAssignment(at, s, h.who)
				}
				found[at].include(secrets, &h, s, reads[s.actor])
			}
		}
		return err
	})
	g.addTeamRoles(owner, found)
	return slices.SortedFunc(maps.Values(found), func(a, b *Assignment) int { return CompareGrants(a.ReviewedGrant, b.ReviewedGrant) }), err
}

// addTeamRoles adds the roles of a team that give access to no secret yet.
func (g *Graph) addTeamRoles(team string, found map[placedLink]*Assignment) {
	for _, p := range g.Principals {
		for _, s := range p.sources {
			role, isRole := teams.RoleOf(p.home.View, s.policy)
			isOfTeam := team == "" || engine.SameLabel(role.Team, team)
			if !isRole || !isOfTeam || role.Expired(g.Now) {
				continue
			}
			at := placedLink{p.home, s.link}
			if found[at] == nil {
				found[at] = newAssignment(at, s, p)
			}
			found[at].addHolder(p, s)
		}
	}
}

// CompareGrants sorts by identity.
func CompareGrants(a, b *conclavev1.ReviewedGrant) int {
	return slices.Compare([]string{a.Namespace, a.Identity, a.Through, a.Id}, []string{b.Namespace, b.Identity, b.Through, b.Id})
}

func newAssignment(at placedLink, s source, p *Principal) *Assignment {
	grant := &conclavev1.ReviewedGrant{
		Id: at.id(), Identity: s.identity, Namespace: p.Namespace, Through: s.through, Removal: removals[s.kind], Manual: s.kind == manual,
	}
	if s.name != "" {
		grant.Name = &s.name
	}
	if role, _ := teams.RoleOf(at.in.View, s.policy); role.Limited() {
		grant.Role = new(role.String())
	}
	switch {
	case s.kind == membership:
		grant.Through = "group " + s.group
		if teams.IsRole(at.in.View, s.group) {
			grant.Removal = "removes the team role, and revokes the member's unused enrollment tokens"
		}
	case s.kind == rolePolicy && teams.IsAppPolicy(at.in.View, s.policy) && strings.Contains(s.holder, "/"+s.policy):
		grant.Removal += "; removes the app's identity if no policy remains"
	case s.holder == p.Caller.Record && p.Caller.Token != nil:
		grant.Through = strings.TrimSpace("token " + p.Name)
	}
	return &Assignment{ReviewedGrant: grant}
}

func (a *Assignment) include(secrets []*Secret, h *hit, s source, lastRead time.Time) {
	if n := len(a.classes); n == 0 || a.classes[n-1][0] != secrets[0] {
		a.classes, a.Example = append(a.classes, secrets), cmp.Or(a.Example, secrets[0].Path)
		a.Secrets += countOf(secrets)
	}
	if h.access&^a.access != 0 {
		a.access |= h.access
		a.Access = a.access.names()
	}
	a.addHolder(h.who, s)
	if lastRead.After(a.LastUsed.AsTime()) {
		a.LastUsed = timestamppb.New(lastRead)
	}
}

func (a *Assignment) addHolder(p *Principal, s source) {
	if s.policy != "" && !slices.Contains(a.Policies, s.policy) {
		a.Policies = append(a.Policies, s.policy)
	}
	personal := s.identity == p.Identity || s.kind == membership || s.kind == entityPolicy
	if id := p.entityID(); id != "" && personal && !slices.Contains(a.EntityIds, id) {
		a.EntityIds = append(a.EntityIds, id)
	}
}

// actorsOf returns all that a source can know a reader by.
func actorsOf(r readers.Reader) []string {
	return []string{r.Caller(), r.Who.GetEntityId(), r.Who.GetOrigin(), r.Who.GetSerial()}
}

// lastReads returns when each actor last read one of the secrets of a class.
func (g *Graph) lastReads(secrets []*Secret) (map[string]time.Time, error) {
	last := map[string]time.Time{}
	var records []string
	for _, s := range secrets {
		records = append(append(records, s.record()), s.othersRead...)
	}
	for _, record := range records {
		history, err := g.store.Readers.History(secrets[0].in.View, record)
		if err != nil {
			return nil, err
		}
		for _, r := range history.Readers {
			for _, actor := range actorsOf(r) {
				if actor != "" && r.Last.After(last[actor]) {
					last[actor] = r.Last
				}
			}
		}
	}
	return last, nil
}
