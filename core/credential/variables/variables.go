// Package variables says what a service receives, who depends on a secret, and who has read a
// value. See docs/internals/design/secrets.md#one-resolver.
package variables

import (
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// AppsPrefix begins the record of each app, OWNER/NAME/ENVIRONMENT. The Owner in its index is the
// app's KV mount.
const AppsPrefix = teams.AppsPrefix

// Store makes queries.
type Store struct {
	Mounts    *mount.Router
	Guard     *guard.Guard
	Inventory *inventory.Store
	Readers   *readers.Store
	Policies  *access.Policies
}

// Query reads secrets for one caller. It keeps what it has opened, so make a new one after a write.
type Query struct {
	*Store
	Tx  *state.Tx
	Now time.Time
	// Caller is nil for exempt work, and for an anonymous caller, who can read nothing.
	Caller *access.Caller
	// Sieve lets the searches for its values share one pass over the secrets, also among the
	// queries of one request. WhoHad sets it.
	Sieve *Sieve

	exempt       bool
	from, remote string
	opened       map[versionAt]*Secret
	marks        map[reference.Place]marked
	searchable   map[reference.Place]bool
}

// As returns a query for a caller. From is the path from the caller's namespace to that of the
// transaction. Remote is the caller's address, or empty.
func (s *Store) As(tx *state.Tx, now time.Time, caller *access.Caller, from, remote string) *Query {
	return &Query{Store: s, Tx: tx, Now: now, Caller: caller, from: from, remote: remote, opened: map[versionAt]*Secret{}, marks: map[reference.Place]marked{}}
}

// For returns a query for the caller of a request.
func (s *Store) For(call *engine.Call) *Query {
	q := s.As(state.Whole(call.Tx), call.Now, nil, "", netip.AddrPortFrom(call.Remote, 0).String())
	if actor, ok := call.Identity.(access.Actor); ok {
		q.Caller, q.from = actor.Acting()
	}
	return q
}

// Exempt returns a query that can read everything.
func (s *Store) Exempt(tx *state.Tx, now time.Time, why *guard.Exemption) *Query {
	q := s.As(tx, now, nil, "", "")
	q.exempt = why != nil
	return q
}

// predict returns a request of the caller. It opens nothing, and gives a missing secret the
// environment of its directory, because a reference can precede its target.
func (q *Query) predict(capability policy.Capability, apiPath string) mount.Request {
	r := q.Mounts.Request(q.Tx.View, q.from, apiPath, capability, q.Now)
	r.Environments = []string{""}
	if t := r.Target; t.Mount != nil && t.Mount.Engine.Type == "kv" {
		if x := q.Tx.View.Index(t.Mount.Prefix + t.Rest); x != nil {
			r.Environments[0] = x.Environment
		} else {
			r.Environments[0] = q.callTo(t).DirectoryLabels().Environment
		}
	}
	return r
}

// May reports whether the caller's policies allow something without approval.
func (q *Query) May(capability policy.Capability, apiPath string) bool {
	return q.exempt || q.Caller != nil && q.Mounts.Allows(q.Caller.ACL, q.predict(capability, apiPath))
}

// MayRead returns nil if policies, orders and approval requirements let the caller read a secret.
func (q *Query) MayRead(p reference.Place) error {
	switch {
	case q.exempt:
		return nil
	case q.Caller == nil:
		return guard.ErrNoPermission
	case p.Issued():
		return q.mayIssue(p)
	}
	return q.Guard.MayRead(q.Caller, q.remote, q.predict(policy.Read, p.APIPath()))
}

// ConfigOf returns the secret with the variables of the app OWNER/NAME/ENVIRONMENT.
func ConfigOf(v *state.View, app string) (_ reference.Place, exists bool) {
	x := v.Index(AppsPrefix + app)
	if x == nil || strings.Count(app, "/") != 2 {
		return reference.Place{}, false
	}
	return reference.Place{Mount: x.Owner, Path: app + "/" + reference.Config}, true
}

// AppOf is the inverse of ConfigOf. It returns "" for any other secret.
func AppOf(v *state.View, p reference.Place) string {
	if config, exists := ConfigOf(v, path.Dir(p.Path)); !exists || config != p {
		return ""
	}
	return path.Dir(p.Path)
}

// Receives returns the variables that the caller would get from "conclave run" for an app.
func (q *Query) Receives(app string) ([]reference.Variable, error) {
	config, exists := ConfigOf(q.Tx.View, app)
	if !exists {
		return nil, fault.New(fault.NotFound, "the app %s does not exist; run '%s'", app, advice.ForApp(app).Command("app create"))
	}
	s, err := q.Open(config, 0)
	if err != nil {
		return nil, err
	}
	return q.Resolve(config, s.Content), nil
}

// Environment returns the view of the secret at a place with this content.
func (q *Query) Environment(at reference.Place, content reference.Content) *reference.Environment {
	return reference.EnvironmentOf(at, reference.Layers{Service: content}, q.Content)
}

// Resolve returns the variables that the secret at a place has with this content, sorted by name.
func (q *Query) Resolve(at reference.Place, content reference.Content) []reference.Variable {
	return slices.SortedFunc(q.Environment(at, content).Variables(), func(a, b reference.Variable) int { return strings.Compare(a.Name, b.Name) })
}

// Content is Open for the newest version, as the resolver needs it.
func (q *Query) Content(p reference.Place) (reference.Content, error) {
	s, err := q.Open(p, 0)
	if err != nil {
		return reference.Content{}, err
	}
	return s.Content, nil
}

// SeesAll reports whether the caller can read all sources of a variable. Only then does its error
// mean that it is broken.
func (q *Query) SeesAll(v reference.Variable) bool {
	return !slices.ContainsFunc(v.Sources, func(s reference.Source) bool { return s.Err != nil && q.MayRead(s.Place) != nil })
}

// Names returns the names of a config's own variables to a caller who can read it or its subkeys.
func (q *Query) Names(config reference.Place) (names []string, err error) {
	if err := q.MaySeeNames(config); err != nil {
		return nil, err
	}
	s, err := q.Exempt(q.Tx, q.Now, guard.Bookkeeping).Open(config, 0)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.Info)), func(name string) bool { return s.Info[name].GetInclusion() }), nil
}

// MaySeeNames returns nil if the caller can read a config or its subkeys.
func (q *Query) MaySeeNames(config reference.Place) error {
	err := q.MayRead(config)
	if err != nil && q.Caller != nil && q.Guard.MayRead(q.Caller, q.remote, q.predict(policy.Read, config.Mount+"/subkeys/"+config.Path)) == nil {
		return nil
	}
	return err
}
