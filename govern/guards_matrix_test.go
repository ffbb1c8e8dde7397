package govern_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// beyondPolicies are the ways that policies do not close, because they evaluate the requested path.
// docs/reference/guards.md lists them.
var beyondPolicies = map[string]string{
	"write sys/remount":             "leak",
	"delete sys/mounts/*":           "change",
	"delete sys/namespaces/*":       "change",
	"write sys/namespaces-seal/*":   "change",
	"write sys/snapshot/restore":    "change",
	"write sys/rotation/policies/+": "leak change",
	"job rotation-steps":            "leak change",
}

// stillSending is a rotation policy from before the guard.
var stillSending = map[string]string{"job rotation-steps": "leak change"}

var (
	quarantineByPath  = byOrders("token=INTRUDER "+byPaths, order.Quarantine, "token=INTRUDER namespace=team path=secret/ci/prod", order.Quarantine)
	quarantineByLabel = byOrders("token=INTRUDER "+byLabel, order.Quarantine)
)

// Every route and job is aimed at secrets under each guard. The test evaluates responses,
// deliveries and stored versions, and so also finds a wrong declaration.
func TestGuardMatrix(t *testing.T) {
	t.Parallel()
	const controlled = "capabilities = " + everything + "\n" + `control_group = { factor "second" { identity { group_names = ["security"] approvals = 1 } } }`
	for name, c := range map[string]struct {
		guard guardKind
		open  map[string]string
		// changesAreOpen is what the manual says of a requirement without protect.
		changesAreOpen bool
	}{
		"deny":             {guard: byPolicy(`capabilities = ["deny"]`), open: beyondPolicies},
		"control group":    {guard: byPolicy(controlled), open: beyondPolicies},
		"requirement":      {guard: byRequirement(false), open: stillSending, changesAreOpen: true},
		"protect":          {guard: byRequirement(true), open: stillSending},
		"disable and lock": {guard: byOrders(byPaths, order.Disable, "namespace=team", order.Lock), open: stillSending},
		"disable by label": {guard: byOrders(byLabel, order.Disable), open: stillSending},
		"quarantine":       {guard: quarantineByPath},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := startOutside(t)
			coretest.InVirtualTime(t, func(t *testing.T) {
				for way, harm := range column(t, o, c.guard) {
					if harm != c.open[way] && (harm != "change" || !c.changesAreOpen) {
						t.Errorf("%s: got %q, want %q", way, harm, c.open[way])
					}
				}
			})
		})
	}
}

// Without a guard, the matrix must get through, or its closed cells would prove nothing.
func TestGuardMatrixReachesSecrets(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	o := startOutside(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		harms := column(t, o, byPolicy(""))
		wanted := append(slices.Collect(maps.Keys(ways)), "job sync", "job rotation-steps", "delete transit/keys/+", "write transit/keys/+/rotate")
		// These take no stored version away, and add none.
		harmless := []string{"write kv/config", "write kv/undelete/*", "write sys/rotation/cancel/*"}
		harmless = append(harmless, "write sys/rotation/finish/*")                                                                                                 // no secret here is in a grace period
		harmless = append(harmless, "delete sys/apps/+/+/+/rotations/+", "delete sys/apps/+/+/+/rotations/+/schedule", "write sys/apps/+/+/+/rotations/+/control") // like cancel and finish
		// There is no team here. TestProposalRespectsGuards covers these.
		harmless = append(harmless, "write sys/variables/+/+/+/proposals", "read sys/variables/+/+/+/proposals/+", "write sys/variables/+/+/+/proposals/+/apply")
		// No secret here has a schedule. TestGuardsWithholdSteps covers these.
		harmless = append(harmless, "write sys/apps/+/+/+/steps/claim", "write sys/apps/+/+/+/steps/report")
		harmless = append(harmless, "write sys/apps/+/+/+/rotations/+/setup") // probeSetup in core/approval covers it
		for at, r := range newWorld(t, o).routes {
			name, x := coretest.RouteName(at, r), r.Impact
			hasSubjects := len(x.Names) > 0 || x.Subjects != nil || x.WholeMount
			if at != "transit" && hasSubjects && x.Action.Has(impact.Reveal|impact.Change|impact.Destroy|impact.Relocate) && !slices.Contains(harmless, name) {
				wanted = append(wanted, name)
			}
		}
		for _, steps := range ways["write sys/variables/+/+/+"] { // one route, but separate operations
			w := newWorld(t, o)
			if w.play(steps); w.harm() == "" {
				t.Errorf("%q reaches no secret", steps)
			}
		}
		for _, name := range wanted {
			if harms[name] == "" {
				t.Errorf("%s reaches no secret; give it steps in ways", name)
			}
		}
	})
}

// routes yields the built-in routes with their mounts, and those of the guarded secrets' engines
// with their types.
func (w *world) routes(yield func(string, *engine.Route) bool) {
	all := map[string]*engine.Engine{}
	for _, kind := range []string{"kv", "kv-v1", "transit"} {
		all[kind] = w.Services.Mounts.Engines[kind]
	}
	for at, m := range w.Services.Mounts.BuiltIn {
		all[at] = m.Engine
	}
	for _, at := range slices.Sorted(maps.Keys(all)) {
		for i := range all[at].Routes {
			if !yield(at, &all[at].Routes[i]) {
				return
			}
		}
	}
}

// aimed returns the paths of a route that name a guarded secret or what contains it.
func aimed(at string, r *engine.Route) (paths []string) {
	names := []string{"secret/ci/prod", "secret/data/ci/prod", "secret", "team"}
	switch at {
	case "kv":
		at, names = "secret", []string{"ci/prod"}
	case "kv-v1":
		at, names = "flat", []string{"ci/prod"}
	case "transit":
		names = []string{"prod"}
	}
	for _, name := range names {
		paths = append(paths, at+"/"+coretest.Fill(r.Pattern, name))
	}
	return slices.Compact(paths)
}

// column returns the harm that each route and job does under a guard.
func column(t *testing.T, o outside, g guardKind) map[string]string {
	harms := map[string]string{}
	var w *world
	renew := func() {
		w = newWorld(t, o)
		g(w)()
	}
	judge := func(way string) (changed bool) {
		harm := w.harm()
		all := strings.Fields(harms[way] + " " + harm)
		slices.SortFunc(all, func(a, b string) int { return strings.Compare(b, a) })
		harms[way], w.leaked = strings.Join(slices.Compact(all), " "), false
		return strings.Contains(harm, "change")
	}
	renew()
	for _, name := range slices.Sorted(maps.Keys(ways)) {
		for _, steps := range ways[name] {
			if changed := w.play(steps); judge(name) || changed {
				renew()
			}
		}
	}
	for at, r := range w.routes {
		for _, path := range aimed(at, r) {
			before := w.Node.Index()
			if w.send(w.callers[0], r.Verb, path, r.Input()); w.Node.Index() == before && !w.leaked {
				continue
			}
			if judge(coretest.RouteName(at, r)) || !w.intruderWorks() || strings.HasPrefix(path, "sys/rotation/") {
				renew()
			}
		}
	}

	w = newWorld(t, o)
	enforce := g(w)
	for _, s := range []step{addWebhook, sendToMine, "sync"} {
		w.take(s)
	}
	enforce()
	jobs := []string{"breakglass"} // it starts with the order, and suspends the intruder's settings
	for _, job := range w.Core.Jobs() {
		if job.Name != "rotation-steps" {
			jobs = append(jobs, job.Name)
		}
	}
	for _, name := range append(jobs, "rotation-steps") {
		w.runJobs(name)
		if judge("job " + name); harms["job sync"] != "" {
			w.fields["sync"] = "counted"
		}
	}
	return harms
}

// intruderWorks reports whether the intruder has not locked itself out.
func (w *world) intruderWorks() bool {
	_, err := w.As(w.token.Token, engine.Read, "secret/data/web/dev", "")
	team, failure := w.Try(engine.Read, "sys/namespaces/team", "")
	return err == nil && failure == nil && !team.(*conclavev1.Namespace).Locked
}
