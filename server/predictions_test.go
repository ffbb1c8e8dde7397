package server_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/server"
)

const (
	labelsInInput = "the input chooses the environment of a new secret or key"
	labelsInKey   = "the environment is part of the key that arrives"
)

// unpredictable are the routes for which why and what-if may answer that they cannot tell, if a
// policy is pinned to an environment. checkWhy names the others.
var unpredictable = map[string]string{
	"write kv/data/*":               labelsInInput,
	"write kv/metadata/*":           labelsInInput,
	"write kv/history/*":            labelsInInput,
	"write transit/keys/+":          labelsInInput,
	"write transit/keys/+/import":   labelsInInput,
	"write transit/encrypt/+":       "it creates a missing key, without an environment",
	"write transit/restore":         labelsInKey,
	"write transit/restore/+":       labelsInKey,
	"write transit/keys/+/undelete": labelsInKey,
}

// probe is a request for one route under one of its spellings.
type probe struct {
	name            string // of the route
	route           *engine.Route
	from, path      string
	alias           *mount.Alias
	verb            engine.Verb
	sent, standsFor string
}

func (p probe) String() string    { return fmt.Sprintf("%s %s%s (%s)", p.verb, p.from, p.sent, p.name) }
func (p probe) needsPolicy() bool { return !p.route.Anonymous && !p.route.Open }

type verdict string

const (
	isAllowed     verdict = "allowed"
	isDenied      verdict = "denied"
	needsApproval verdict = "held for approval"
)

// prober sends requests to a cluster whose routes do nothing for it.
type prober struct {
	*coretest.Stage
	probes  []probe
	callers []*conclavev1.LoginResponse
	sending bool
}

var errReached = fault.New(fault.Precondition, "the request has reached its route")

func newProber(t *testing.T) *prober {
	s, _ := mountAll(t)
	w := &prober{Stage: s}
	s.Write("sys/namespaces/team", "{}")
	s.Write("team/sys/mounts/kv", `{"type": "kv-v2"}`)
	s.Write("team/sys/auth/approle", `{"type": "approle"}`)
	for _, name := range []string{"dev", "prod"} {
		for _, at := range []string{"kv/metadata/", "team/kv/metadata/", "transit/keys/"} {
			s.Write(at+name, `{"environment": %q}`, name)
		}
	}
	s.Write("auth/approle/role/prod", "{}")
	s.Write("identity/group/name/approvers", "{}")
	for i := range 40 {
		in := &conclavev1.CreateTokenRequest{Policies: []string{"tested"}, DisplayName: fmt.Sprint("caller", i)}
		w.callers = append(w.callers, s.Must(engine.Write, "auth/token/create", in).(*conclavev1.LoginResponse))
	}
	mounts := maps.Clone(s.Services.Mounts.Engines)
	for kind, e := range s.Services.Mounts.Methods {
		mounts["auth/"+kind] = e
	}
	maps.Insert(mounts, s.Core.BuiltIn())
	for _, at := range slices.Sorted(maps.Keys(mounts)) {
		for i := range mounts[at].Routes {
			w.disarm(&mounts[at].Routes[i])
			w.addProbes(at, &mounts[at].Routes[i])
		}
	}
	return w
}

// disarm leaves nothing of a route but the policy decision.
func (w *prober) disarm(r *engine.Route) {
	// Without a grant, the handler that is removed here denies the request or filters its result.
	r.Open = r.Open && !r.UnlessGranted
	handle := r.Handle
	r.Handle = func(ctx context.Context, call *engine.Call, in proto.Message) (proto.Message, error) {
		if w.sending {
			return nil, errReached
		}
		return handle(ctx, call, in)
	}
	if r.Impact.Subjects, r.Account, r.FindAccount = nil, nil, nil; r.Exists != nil {
		r.Exists = func(call *engine.Call) (bool, error) { return !strings.Contains(call.Path, "missing"), nil }
	}
}

func (w *prober) addProbes(at string, r *engine.Route) {
	names := []string{"prod"}
	if r.Environments != nil || r.Exists != nil {
		names = append(names, "dev", "missing")
	}
	v, _ := state.From(w.Node.FSM.State())
	for _, name := range names {
		inside := coretest.Fill(r.Pattern, name)
		rest, _ := r.Match(inside)
		for i, spelling := range append([]engine.Spelling{{Pattern: r.Pattern}}, r.Vault.Also...) {
			p := probe{name: coretest.RouteName(at, r), route: r, verb: cmp.Or(spelling.Verb, r.Verb), path: path.Join(at, inside)}
			if p.sent = p.path; i > 0 {
				p.sent = path.Join(at, coretest.Fill(spelling.Pattern, rest))
				e, _ := w.Services.Mounts.Endpoint(v, p.verb, p.sent)
				if p.path, p.alias = e.Path, e.Alias; rest != "" && !strings.Contains(spelling.Pattern, "*") {
					continue // without a name, the request is invalid or goes to another route
				}
			}
			p.standsFor = mount.Target{Route: r, Rest: rest}.StandsFor(p.path)
			w.probes = append(w.probes, p)
			if p.from = "team/"; at == "kv" || at == "auth/approle" || at == "sys" && !r.RootNamespace && (i > 0 || p.standsFor != "") {
				w.probes = append(w.probes, p)
			}
		}
	}
}

func (w *prober) send(caller int, p probe) verdict {
	r := w.WithToken(w.callers[caller].Token).Request(p.route.Verb, p.path, p.route.Input())
	r.Namespace, r.Ops[0].Alias, w.sending = strings.TrimSuffix(p.from, "/"), p.alias, true
	_, err := w.Do(r)
	switch w.sending = false; {
	case err == nil:
	case strings.Contains(err.Error(), errReached.Msg):
		return isAllowed
	case strings.Contains(err.Error(), "requires approval by"):
		return needsApproval
	case fault.Is(err, fault.Denied):
		return isDenied
	}
	w.Errorf("%s has no policy decision: %v", p, err)
	return ""
}

func (w *prober) checkWhy(p probe, got verdict) {
	in := &conclavev1.WhyRequest{Accessor: w.callers[0].Accessor, Path: p.from + p.sent, Capability: access.CapabilityOf(p.verb).String()}
	if p.route.Exists != nil && strings.Contains(p.path, "missing") {
		in.Capability = "create"
	}
	out := w.Must(engine.Read, "sys/policies/why", in).(*conclavev1.WhyResponse)
	switch {
	case strings.Contains(out.Explanation, "requires no policy") == p.needsPolicy():
	case out.Allowed == (got == isAllowed):
		return
	case !p.needsPolicy() && got == isAllowed:
		return // the route itself decides
	case strings.HasSuffix(p.name, " sys/mounts/auth/*/tune") && strings.Contains(out.Explanation, "over gRPC"):
		return // HTTP serves this path as an alias of another route, which has its own probe
	case unpredictable[p.name] != "" && out.Allowed && strings.Contains(out.Explanation, "only in the environment"):
		return
	}
	w.Errorf("%s is %s, but why says %v: %s", p, got, out.Allowed, out.Explanation)
}

// whatIf returns the changes that a policy would make, by caller.
func (w *prober) whatIf(text string, since time.Time) (changes map[int]verdict, unknown int) {
	in, out := &conclavev1.WhatIfRequest{Policy: text, Since: timestamppb.New(since)}, (*conclavev1.WhatIfResponse)(nil)
	for ; out == nil || in.Continuation != ""; in.Continuation = out.Continuation {
		out = w.Must(engine.Write, "sys/policies/what-if/tested", in).(*conclavev1.WhatIfResponse)
	}
	changes = map[int]verdict{}
	for v, effect := range map[verdict]*conclavev1.PolicyEffect{isAllowed: out.Allowed, isDenied: out.Denied} {
		for _, c := range effect.GetCallers() {
			_, number, _ := strings.Cut(c.IdentityName, "caller")
			i, _ := strconv.Atoi(number)
			changes[i] = v
		}
	}
	return changes, int(out.Coverage.Unknown)
}

// changeOf returns what what-if must report. Only a new control group stops a request.
func changeOf(before, after verdict) verdict {
	switch {
	case before == isDenied && after == isAllowed:
		return isAllowed
	case before == isAllowed && after != isAllowed, before == needsApproval && after == isDenied:
		return isDenied
	}
	return ""
}

// compare predicts the effect of each policy in turn, saves it, and sends the requests.
func (w *prober) compare(probes []probe, policies []string) {
	before, since, wasPinned := make([]verdict, len(probes)), time.Now(), false
	for _, text := range policies {
		predicted, unknown := w.whatIf(text, since)
		w.Policy("tested", text)
		since = time.Now()
		pinned, excused, missed := strings.HasPrefix(text, "environment"), 0, 0
		for i, p := range probes {
			got := w.send(i, p)
			w.checkWhy(p, got)
			if (pinned || wasPinned) && unpredictable[p.name] != "" && predicted[i] == "" {
				if excused++; changeOf(before[i], got) != "" {
					missed++
				}
			} else if predicted[i] != changeOf(before[i], got) {
				w.Errorf("%s was %s and is %s, but what-if predicted the change %q", p, before[i], got, predicted[i])
			}
			before[i] = got
		}
		if wasPinned = pinned; unknown < missed || unknown > excused {
			w.Errorf("what-if cannot tell for %d requests from %s on, want %d to %d", unknown, probes[0], missed, excused)
		}
	}
}

const (
	withoutSudo  = `capabilities = ["create", "read", "update", "patch", "delete", "list", "scan"]`
	withSudo     = `capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"]`
	denying      = `capabilities = ["deny"]`
	withApproval = withSudo + "\n" + `control_group { factor "a" { identity { group_names = ["approvers"], approvals = 1 } } }`
)

func policyText(rules map[string]string) string {
	var text strings.Builder
	for _, at := range slices.Sorted(maps.Keys(rules)) {
		fmt.Fprintf(&text, "path %q {\n%s\n}\n", at, rules[at])
	}
	return text.String()
}

// policiesFor returns a policy that allows everything, one that lacks sudo and denies the paths
// that routes stand for, and random ones with rules for all paths that can decide the requests.
func policiesFor(probes []probe, random *rand.Rand) []string {
	rules := map[string]string{"*": withoutSudo}
	for _, p := range probes {
		if p.standsFor != "" {
			rules[p.from+p.standsFor] = denying
		}
	}
	all := []string{policyText(map[string]string{"*": withSudo}), policyText(rules)}
	pick := func(values ...string) string { return values[random.IntN(len(values))] }
	for range testsize.Rounds(60, 3) {
		rules = map[string]string{"*": pick(withSudo, withoutSudo, denying)}
		for _, p := range probes {
			for _, at := range slices.Compact([]string{p.sent, p.path, cmp.Or(p.standsFor, p.path)}) {
				at = pick(at, at, at+"*", path.Dir(at)+"/*", strings.Replace(at, "prod", "+", 1), strings.Replace(at, "prod", "Prod", 1), "none")
				rules[p.from+strings.TrimPrefix(at, "./")] = pick(withSudo, withSudo, withoutSudo, denying, withApproval, withSudo+"\nmin_wrapping_ttl = \"1m\"",
					`capabilities = ["read", "create"]`, `capabilities = ["update", "list", "sudo"]`)
			}
		}
		all = append(all, pick("", "environment = \"dev\"\n")+policyText(rules))
	}
	return all
}

// Both had their own copy of the server's steps. That of what-if lacked Impact.StandsFor, and that
// of why lacked sudo.
func TestWhyAndWhatIfAgreeWithTheServer(t *testing.T) {
	t.Parallel()
	w, random := newProber(t), rand.New(rand.NewPCG(testsize.Seed(t), 1))
	for name := range unpredictable {
		if !slices.ContainsFunc(w.probes, func(p probe) bool { return p.name == name }) {
			t.Errorf("there is no route %q", name)
		}
	}
	for probes := range slices.Chunk(w.probes, len(w.callers)) {
		w.compare(probes, policiesFor(probes, random))
	}
	t.Logf("compared %d requests", len(w.probes))
}

// The inventory asks about declared paths without resolving a route for each entry. That equals
// Router.Question only while those routes add nothing to the question.
func TestInventoryPermissionsMatchTheirRoutes(t *testing.T) {
	t.Parallel()
	for _, e := range server.Engines {
		c := e.Credentials
		if c.Describes == nil {
			continue
		}
		for _, affecting := range e.Routes {
			for _, template := range affecting.Impact.Names {
				prefix, _, named := strings.Cut(template, "{")
				if named {
					prefix += "x"
				}
				declared := []engine.Permission{c.Describes(prefix)}
				if c.Changes != nil {
					declared = append(declared, engine.Permission{Verb: engine.Write, Path: c.Changes(prefix)})
				}
				for _, p := range declared {
					for _, r := range e.Routes {
						if _, ok := r.Match(p.Path); ok && r.Verb == p.Verb && (r.Sudo && !p.Sudo || r.Impact.StandsFor != "") {
							t.Errorf("the inventory asks for less than %s requires", coretest.RouteName(e.Type, &r))
						}
					}
				}
			}
		}
	}
}
