package rights

import (
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// A request is not always authorized under the path that the client sent: the path may be an alias,
// or have a name in another letter case. Answers about permissions resolve it as requests do.

// requested is a path that an identity might request.
type requested struct {
	*Store
	id  *access.Caller
	now time.Time
	// view is the namespace of the path, nil if there is none. From is the way there from the
	// identity's namespace, and path is the rest.
	view       *state.View
	from, path string
}

func (s *Store) request(id *access.Caller, path string, call *engine.Call) requested {
	r, root := requested{Store: s, id: id, now: call.Now, path: path}, state.Whole(call.Tx).Root()
	if home, open := root.In(id.Namespace); open {
		namespace, _ := home.Path()
		if at, _, rest, err := s.mounts.Place(root, namespace, path); err == nil {
			r.view, r.from, r.path = at.View(), strings.TrimSuffix(path, rest), rest
		}
	}
	return r
}

// ofRequests are the capabilities that a request needs because of its verb.
var ofRequests = [...]policy.Capability{policy.Create, policy.Read, policy.Update, policy.Patch, policy.Delete, policy.List, policy.Scan}

// question returns what decides a request that needs a capability, and whether an endpoint answers
// the request.
func (r requested) question(c policy.Capability) (q policy.Question, served bool) {
	q = policy.Question{Path: r.from + r.path, Capability: c, Now: r.now}
	if r.view == nil || c&(policy.Sudo|policy.Stale|policy.Deny) != 0 {
		return q, false
	}
	verb := access.VerbOf(c)
	e, _ := r.mounts.Endpoint(r.view, verb, r.path)
	path := r.mounts.Canonical(r.view, e.Path)
	t, served := r.mounts.Resolve(r.view, e.Verb, path, func(*engine.Route) bool { return true })
	if e.Alias != nil && e.Alias.Path == "" { // the rules for this very path say it all
		e.Alias, e.Verb = nil, verb
	}
	if !served || c == policy.Create && e.Alias != nil && t.Route.Exists == nil {
		return q, false
	}
	if q.Path = r.from + path; e.Verb != verb {
		q.Capability = access.CapabilityOf(e.Verb)
	}
	if role, anyCase := r.mounts.RoleName(r.view, path); anyCase {
		q.Path = r.id.ACL.Spelling(q, strings.Count(r.from+role.Before, "/"), role.Taken)
	}
	if other := t.StandsFor(q.Path); other != "" {
		q = r.id.ACL.Stricter(q, other)
	}
	if e.Alias == nil {
		return q, true
	}
	if t.Route.Sudo {
		q.Capability |= policy.Sudo
	}
	return r.mounts.Deciding(r.view, r.id.ACL, t, r.from, e.Alias, q), true
}

// capabilities returns what the identity may do at the path.
func (r requested) capabilities(environments []string) policy.Capability {
	all := r.id.ACL.Capabilities(r.from+r.path, r.now, environments...)
	usable, denied := false, false
	for _, c := range ofRequests {
		q, served := r.question(c)
		if !served {
			continue
		}
		if there := r.id.ACL.Capabilities(q.Path, r.now, environments...); there&q.Capability == q.Capability {
			all, usable = all|c|there&(policy.Sudo|policy.Stale), true
		} else {
			all &^= c
			denied = denied || q.Path != r.from+r.path && r.id.ACL.Decide(&q).Reason == policy.Denied
		}
	}
	if denied && !usable { // what is left belongs to verbs that the path does not have
		return 0
	}
	return all
}
