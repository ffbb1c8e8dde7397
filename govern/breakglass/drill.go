package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	// drillPath has the report of the last drill that has passed.
	drillPath = "core/breakglass/drill"
	// canaryAge is how old the namespace of a drill is at most: nobody's work is in one so new.
	canaryAge = time.Hour
	maxReport = 256 << 10
)

var canaryForm = lazyregexp.New(`^namespace=(` + order.DrillPrefix + `[0-9a-f]{12})$`)

// canaryOf returns the name of a drill's namespace and certificate. Its order needs no approvers,
// so it may hit nothing else.
func canaryOf(e *entry) (string, error) {
	name := canaryForm.FindStringSubmatch(strings.Join(e.said.Selector, " "))
	if name == nil || e.has(order.Seal) {
		return "", invalid("a drill must select its own namespace and cannot seal; run 'conclave breakglass drill'")
	}
	r, err := state.Read(e.tx, state.NamespacesPrefix+name[1], new(peerv1.NamespaceRecord))
	if err == nil && e.now.Sub(time.Unix(r.Created, 0)) > canaryAge {
		err = invalid("the drill namespace must be less than an hour old; run 'conclave breakglass drill'")
	}
	return name[1], err
}

// signReport vouches for who has measured the checks and when, and for what the order has done.
func (s *Store) signReport(ctx context.Context, call *engine.Call, in *conclavev1.DrillReport) (*conclavev1.SignedDrillReport, error) {
	if len(in.Checks) == 0 || proto.Size(in) > maxReport {
		return nil, invalid("a report must contain checks and be at most %d KiB", maxReport>>10)
	}
	tx, r := state.Whole(call.Tx), proto.CloneOf(in)
	r.Cluster, r.Operator, r.Time, r.Timeline = state.Cluster(s.Host.State()), access.CallerOf(ctx).Name, timestamppb.New(call.Now), nil
	r.Passed = !slices.ContainsFunc(r.Checks, func(c *conclavev1.DrillReport_Check) bool { return !c.Passed })
	if r.Order != "" {
		if err := s.reportOn(tx, call.Now, r); err != nil {
			return nil, err
		}
	}
	text, err := order.ReportText(r)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.SignedDrillReport{Report: r}
	out.Signature, out.Authority, out.Proofs, err = s.Authority.Attest(tx, text)
	return out, err
}

// reportOn completes a report from its order. There is one for each, or a drill would count for
// ever.
func (s *Store) reportOn(tx *state.Tx, now time.Time, r *conclavev1.DrillReport) error {
	const reported = "reported"
	e, err := load(tx, now, r.Order)
	if err != nil {
		return err
	}
	if e.Scope.GetCanary() == "" || e.age() > canaryAge || slices.ContainsFunc(e.Order.Timeline, func(x *conclavev1.OrderEvent) bool { return x.Event == reported }) {
		return fault.New(fault.Precondition, "the order does not belong to a drill from the last hour, or already has a report")
	}
	table, err := cutoff.Load(tx)
	if err != nil {
		return err
	}
	approvers, err := table.Approvers(s.Tokens, tx.View, now)
	if err != nil {
		return err
	}
	r.Passed = r.Passed && e.Order.State == order.Done && !approvers.Stranded() // or no real order could be given
	r.Selector, r.Counts, r.Timeline = e.said.Selector, e.Order.Counts, slices.Clone(e.Order.Timeline)
	if e.event(reported, "passed: %t", r.Passed); r.Passed {
		err = state.Write(tx, drillPath, r, 0)
	}
	return cmp.Or(err, s.hand(e))
}

func lastDrill(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.DrillReport, error) {
	r, err := state.Read(state.Whole(call.Tx), drillPath, new(conclavev1.DrillReport))
	if err == nil && !r.Passed {
		return nil, fault.New(fault.NotFound, "no drill has passed yet; run 'conclave breakglass drill'")
	}
	return r, err
}

// drillSteps counts the credentials of all namespaces but those of drills.
func (s *Store) drillSteps(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.DrillSteps, error) {
	f, err := s.newSearch(state.Whole(call.Tx).View, inquiry{scope: new(peerv1.Scope), listed: usualListed})
	if err != nil {
		return nil, err
	}
	out, steps := new(conclavev1.DrillSteps), map[string]*conclavev1.DrillSteps_Step{}
	if sealed := f.excluded[whySealed]; sealed != nil {
		out.NotCovered = append(out.NotCovered, fmt.Sprintf("Sealed namespaces whose credentials are unknown: %d.", sealed.count))
	}
	for _, in := range f.spaces {
		if canaryForm.MatchString("namespace=" + strings.TrimSuffix(in.path, "-control")) {
			continue
		}
		out.NotCovered = append(out.NotCovered, s.Inventory.NotCovered(in.View)...)
		for item, err := range s.Inventory.List(in.View, call.Now, inventory.Query{}) {
			if err != nil { // a plan lists damaged records
				continue
			}
			engineType := ""
			if item.Mount != nil {
				engineType = item.Mount.Engine.Type
			}
			key := engineType + " " + item.Kind
			if steps[key] == nil {
				d := s.Inventory.Credentials(item).Drill
				steps[key] = &conclavev1.DrillSteps_Step{Kind: item.Kind, Engine: engineType, None: d.None, Write: d.Write, Body: d.Body, Read: d.Read, List: d.List}
				for _, r := range d.Issue {
					steps[key].Issue = append(steps[key].Issue, &conclavev1.DrillSteps_Request{Path: r.Path, Body: r.Body})
				}
			}
			steps[key].Count++
		}
	}
	for _, key := range slices.Sorted(maps.Keys(steps)) {
		out.Steps = append(out.Steps, steps[key])
	}
	return out, nil
}

// LastPassedDrill returns when a drill last passed, or the zero time.
func LastPassedDrill(root *state.View) (time.Time, error) {
	r, err := state.Read(root.Begin(false), drillPath, new(conclavev1.DrillReport))
	return engine.UnixTime(r.Time.GetSeconds()), err
}
