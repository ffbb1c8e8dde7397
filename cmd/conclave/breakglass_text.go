package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/span"
)

// labelled has a fact of one name for each text.
func labelled(name string, texts ...string) (all facts) {
	for _, text := range texts {
		all = append(all, [2]string{name, text})
	}
	return all
}

// or is the table, or something else if it has no rows.
func (t table) or(empty fmt.Stringer) fmt.Stringer {
	if len(t) == 1 {
		return empty
	}
	return t
}

func countsText(counts []*conclavev1.OrderCount) fmt.Stringer {
	t := newTable("KIND", "STATUS", "TARGETS")
	for _, c := range counts {
		t.add(c.Kind, c.Status, number(c.Count))
	}
	return t.or(facts{})
}

func targetsText(all []*conclavev1.OrderTarget) fmt.Stringer {
	t := newTable("KIND", "NAMESPACE", "ID", "NAME", "STATUS", "SINCE THE PLAN", "DETAIL")
	for _, x := range all {
		name, late := x.Name, ""
		if x.Kind == "secret" && name != "" {
			name = "owner: " + name
		}
		if x.Late {
			late = "new"
		}
		t.add(x.Kind, x.Namespace, x.Id, name, x.Status, late, x.Detail)
	}
	return t.or(line("No matching targets."))
}

func planText(p *conclavev1.Plan) fmt.Stringer {
	text := sections{targetsText(p.Targets)}
	if more := order.Count(p.Counts) - len(p.Targets); more > 0 {
		text = append(text, linef("%d more targets are not shown; raise --limit to see them.", more))
	}
	readers, leases := newTable("READER", "KIND", "ID", "SECRETS", "SELECTED"), newTable("LEASE PATH", "ACTIVE")
	for _, r := range p.Readers {
		readers.add(cmp.Or(r.Name, "(unnamed)"), r.Kind, r.Id, number(r.Secrets), strconv.FormatBool(r.Selected))
	}
	for _, path := range slices.Sorted(maps.Keys(p.Leases)) {
		leases.add(path, number(p.Leases[path]))
	}
	return append(text, countsText(p.Counts), leases.or(facts{}), readers.or(facts{}), slices.Concat(
		labelled("Policies with read access", strings.Join(p.Policies, ", ")), labelled("Consequence", p.Consequences...),
		labelled("Approvals needed", number(p.Required)), labelled("WARNING", p.Warnings...), labelled("WOULD BE REJECTED", p.Obstacle)))
}

func settingsFacts(s *conclavev1.BreakGlassSettings) facts {
	f := facts{{"Threshold", number(s.GetThreshold())}}
	for _, a := range s.GetApprovers() {
		f = append(f, [2]string{"Approver", a.Name + " (" + a.Serial + ")"})
	}
	for _, r := range s.GetRules() {
		f = append(f, [2]string{"Rule", fmt.Sprintf("%d for %s", r.Threshold, strings.Join(r.Selector, " "))})
	}
	if seconds := s.GetDrillIntervalSeconds(); seconds != 0 {
		f = append(f, [2]string{"Drill every", span.String(time.Duration(seconds) * time.Second)})
	}
	return f
}

func readinessText(r *conclavev1.BreakGlassReadiness) fmt.Stringer {
	if r.Settings == nil {
		return line("No approvers are configured. Set them with --approvers and --threshold.")
	}
	last := "never"
	if r.LastDrill != nil {
		last = when(r.LastDrill.AsTime())
	}
	return append(settingsFacts(r.Settings), facts{{"Last drill", last}, {"UNABLE TO APPROVE", strings.Join(r.Unable, ", ")}}...)
}

func orderState(o *conclavev1.Order) string {
	text := o.State
	if o.InForce {
		text += ", in force"
	}
	for _, status := range []string{order.Failed, order.Manual} {
		if n := order.Count(o.Counts, status); n > 0 {
			text += fmt.Sprintf(", %d %s", n, status)
		}
	}
	return text
}

// orderText has all that an approver signs.
func orderText(o *conclavev1.Order) sections {
	s, approvals := o.Statement, fmt.Sprintf("%d of %d", len(o.Approvals), o.Required)
	for _, a := range o.Approvals {
		approvals += ", " + a.Name
	}
	f := facts{
		{"Order", s.Id},
		{"Incident", s.Incident},
		{"Reason", s.Reason},
		{"Proposed by", s.Proposer},
		{"Actions", order.Summary(s)},
		{"Policies", strings.Join(s.Policies, ", ")},
		{"Target limit", number(s.Bound)},
		{"State", orderState(o)},
		{"Approvals", approvals},
		{"New since the plan", number(o.Late)},
	}
	if isPending(o) {
		f = append(f, [2]string{"Expires", when(s.Expires.AsTime())})
	}
	if s.Emergency {
		f = append(f, [2]string{"EMERGENCY", "takes effect with one approval, and raises an alarm"})
	}
	return sections{f, settingsFacts(s.Settings), countsText(o.Counts), labelled("WARNING", o.Warnings...)}
}

func nextSteps(o *conclavev1.Order) (all facts) {
	add := func(holds bool, what, command string) {
		if holds {
			all = append(all, [2]string{what, "conclave breakglass " + command + " " + o.Statement.Id})
		}
	}
	add(isPending(o), "To approve", "approve")
	add(o.Statement.Role != "" && (isPending(o) || o.InForce), "To claim the token", "claim")
	add(o.State == order.Running, "To follow progress", "status --wait")
	add(order.Count(o.Counts, order.Waiting, order.Manual, order.Failed) > 0, "To list open targets", "targets --open")
	return all
}

func ordersText(all []*conclavev1.Order) fmt.Stringer {
	t := newTable("ORDER", "INCIDENT", "PROPOSED", "STATE", "ACTIONS")
	for _, o := range all {
		t.add(o.Statement.Id, o.Statement.Incident, when(o.Timeline[0].Time.AsTime()), orderState(o), order.Summary(o.Statement))
	}
	return t.or(line("No orders found."))
}

func drillText(r *conclavev1.DrillReport) sections {
	verdicts := map[bool]string{true: "pass", false: "FAIL"}
	t, kind := newTable("CHECK", "VERDICT", "RESULT"), "Drill"
	for _, c := range r.Checks {
		t.add(c.Name, verdicts[c.Passed], c.Result)
	}
	if r.Order == "" {
		kind = "Dry run"
	}
	return sections{t, append(facts{{kind, verdicts[r.Passed]}, {"Cluster", r.Cluster}, {"Time", when(r.Time.AsTime())}, {"Operator", r.Operator}}, labelled("Not covered", r.Omitted...)...)}
}
