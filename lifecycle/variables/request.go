package variables

import (
	"cmp"
	"context"
	"net/netip"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// request collects the ordinary requests that a call implies.
type request struct {
	*Store
	call     *engine.Call
	tx       *state.Tx
	caller   *access.Caller
	from     string
	subjects []engine.Subject
	notes    []string
	// assigned are the values that the request sets, with references in place of From.
	assigned []*conclavev1.VariableValue
	// renamed has the new name of each renamed variable.
	renamed map[string]string
	// kept becomes change.kept.
	kept map[string]bool
	// promoted names the variables that a promotion copies, without those that it skips.
	promoted []string
	// replacesSets removes the sets that the request does not include.
	replacesSets bool
	// restored is the version from which a variable is rolled back.
	restored *uint32
	// proposed and proposer are set if the caller reviews a proposal.
	proposed *peerv1.ProposedChange
	proposer engine.VariableWriter
	// asProposer has the present permissions of that person.
	asProposer *request
}

// begin also serves the hooks of KV. The caller is nil if it is anonymous or a job.
func (s *Store) begin(call *engine.Call) *request {
	r := &request{Store: s, call: call, tx: state.Whole(call.Tx)}
	if actor, ok := call.Identity.(access.Actor); ok {
		r.caller, r.from = actor.Acting()
	}
	return r
}

func (r *request) context() context.Context {
	return access.With(context.Background(), r.caller, access.Called{From: r.from})
}

// subjectsOf runs the part of a route that changes nothing. Its error can depend on secret values,
// so only the route returns it, after the guards have decided.
func subjectsOf[In proto.Message, Out any](s *Store, run func(*request, In) (Out, error)) func(*engine.Call, proto.Message) ([]engine.Subject, error) {
	return func(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
		r := s.begin(call)
		if r.caller == nil {
			return nil, access.ErrAnonymous
		}
		_, _ = run(r, input.(In))
		return r.subjects, nil
	}
}

// config is the secret with the variables of an app. Its mount is nil if that is gone.
type config struct {
	app, mountPath string
	mount          *mount.Mount
	// preview selects the secret of a preview instead.
	preview string
}

func (c config) name() string {
	if c.preview != "" {
		return c.app + "/" + reference.Previews + "/" + c.preview
	}
	return c.app + "/" + reference.Config
}

func (c config) path() string          { return c.mountPath + "/" + c.name() }
func (c config) in(area string) string { return c.mountPath + "/" + area + "/" + c.name() }

func (c config) place() reference.Place { return reference.Place{Mount: c.mountPath, Path: c.name()} }

// scope is for the commands that a message suggests.
func (c config) scope() advice.Scope { return advice.ForApp(c.app) }

// String returns "OWNER/NAME (ENVIRONMENT)".
func (c config) String() string { return path.Dir(c.app) + " (" + path.Base(c.app) + ")" }

func (r *request) configAt(id, mountPath string) config {
	c := config{app: id, mountPath: mountPath}
	if m, rest := r.Mounts.Of(r.tx.View, mountPath); m != nil && rest == "" && m.Engine.Type == "kv" {
		c.mount = m
	}
	return c
}

// find returns the config of an environment of the request's service. Only a caller who could read
// it learns that it is missing.
func (r *request) find(environment string) (config, error) {
	owner := r.call.Param("owner")
	id := owner + "/" + r.call.Param("name") + "/" + environment
	if err := engine.CheckName("the environment", environment); err != nil {
		return config{}, err
	}
	r.tx.Guard(app.Prefix + id)
	if x := r.tx.View.Index(app.Prefix + id); x != nil {
		if c := r.configAt(id, app.IndexOf(x).Mount); c.mount != nil {
			return c, nil
		}
	}
	team, hasTeam := teams.Find(r.tx.View, owner)
	c := config{app: id, mountPath: cmp.Or(team.Mount, "secret")}
	if r.call.Route.Open && !r.may(policy.Read, c.in("subkeys")) {
		if err := r.imply(impact.Reveal, c, engine.Read, "data", new(conclavev1.GetRequest)); err != nil {
			return c, err
		}
	}
	teamLacksIt := hasTeam && !slices.Contains(team.Environments, environment)
	return c, fault.New(fault.NotFound, "%s does not exist; %s", c, advice.AddEnvironment(path.Dir(id), environment, teamLacksIt))
}

// sibling returns another environment of a config's service. It has no mount if it does not exist.
func (r *request) sibling(c config, environment string) config {
	id := path.Dir(c.app) + "/" + environment
	if place, exists := variables.ConfigOf(r.tx.View, id); exists {
		return r.configAt(id, place.Mount)
	}
	return config{}
}

// imply authorizes an ordinary request for a config. Core audits it, and applies the guards.
func (r *request) imply(action impact.Action, c config, verb engine.Verb, area string, input proto.Message) error {
	implied := engine.ImpliedRequest{Verb: verb, Path: c.in(area), Input: input}
	r.subjects = append(r.subjects, engine.Subject{Action: action, Path: c.path(), Implies: []engine.ImpliedRequest{implied}})
	return r.call.Permit(implied)
}

func (r *request) resolve(path string) (mount.Target, bool) {
	return r.Mounts.Resolve(r.tx.View, engine.Read, path, func(*engine.Route) bool { return true })
}

func (r *request) callTo(m *mount.Mount, name string) *engine.Call {
	call := m.Call(r.tx, r.call.Now)
	call.Path, call.Caller, call.Identity = name, r.call.Caller, r.call.Identity
	return call
}

// fetch runs a read that the caller was authorized for.
func (r *request) fetch(path string, input proto.Message) (proto.Message, error) {
	t, found := r.resolve(path)
	if !found {
		return nil, r.Mounts.NoRoute(r.tx.View, engine.Read, path)
	}
	if input == nil {
		input = t.Route.Input()
	}
	call := r.callTo(t.Mount, t.Rest)
	call.Route = t.Route
	return t.Route.Handle(context.Background(), call, input)
}

func (r *request) query() *variables.Query {
	return r.Variables.As(r.tx, r.call.Now, r.caller, r.from, r.remote())
}

// may reports whether the caller's own policies allow something without approval.
func (r *request) may(capability policy.Capability, path string) bool {
	return r.query().May(capability, path)
}

// remote returns the caller's address. Orders ignore an invalid one.
func (r *request) remote() string { return netip.AddrPortFrom(r.call.Remote, 0).String() }
