package breakglass

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/confirmation"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/span"
)

// labelled has a fact of one name for each text.
func labelled(name string, texts ...string) (all cli.Facts) {
	for _, text := range texts {
		all = append(all, [2]string{name, text})
	}
	return all
}

func countsText(counts []*conclavev1.OrderCount) fmt.Stringer {
	t := cli.NewTable("KIND", "STATUS", "TARGETS")
	for _, c := range counts {
		t.Add(c.Kind, c.Status, cli.FormatNonZero(c.Count))
	}
	return t.Or(cli.Facts{})
}

func targetsText(all []*conclavev1.OrderTarget) fmt.Stringer {
	t := cli.NewTable("KIND", "NAMESPACE", "ID", "NAME", "STATUS", "SINCE THE PLAN", "DETAIL")
	for _, x := range all {
		name, late := x.Name, ""
		if x.Kind == "secret" && name != "" {
			name = "owner: " + name
		}
		if x.Late {
			late = "new"
		}
		t.Add(x.Kind, x.Namespace, x.Id, name, x.Status, late, x.Detail)
	}
	return t.Or(cli.Line("No matching targets."))
}

// exclusionsText counts what is left out for each reason.
func exclusionsText(all []*conclavev1.OrderExclusion) fmt.Stringer {
	t := cli.NewTable("LEFT OUT", "COUNT", "WHY")
	for _, x := range all {
		why := "See the warning below."
		if order.IsExpected(x.Reason) {
			why = x.Detail
		}
		t.Add(x.Reason, cli.FormatNonZero(x.Count), why)
	}
	return t.Or(cli.Facts{})
}

// excludedText names what is left out unexpectedly. The JSON output also has the rest.
func excludedText(all []*conclavev1.OrderExclusion) fmt.Stringer {
	t := cli.NewTable("LEFT OUT", "KIND", "NAMESPACE", "ID", "DETAIL")
	for _, x := range all {
		for _, item := range x.Items {
			if !order.IsExpected(x.Reason) {
				t.Add(x.Reason, item.Kind, item.Namespace, item.Id, item.Detail)
			}
		}
	}
	return t.Or(cli.Facts{})
}

func recipientsText(all []*conclavev1.Plan_Recipient) fmt.Stringer {
	t := cli.NewTable("NEW VALUES GO TO", "NAMESPACE", "WEBHOOK", "WRITTEN BY", "SECRETS")
	for _, r := range all {
		t.Add(r.Host, r.Namespace, r.Webhook, cmp.Or(r.WrittenBy, "(unknown)"), cli.FormatNonZero(r.Secrets))
	}
	return t.Or(cli.Facts{})
}

func planText(p *conclavev1.Plan) fmt.Stringer {
	text := cli.Sections{targetsText(p.Targets)}
	if more := order.Count(p.Counts) - len(p.Targets); more > 0 {
		text = append(text, cli.Linef("%d more targets are not shown; raise --limit to see them.", more))
	}
	readers, leases := cli.NewTable("READER", "KIND", "ID", "SECRETS", "SELECTED", "STOPPED"), cli.NewTable("LEASE PATH", "ACTIVE")
	for i, r := range slices.Concat(p.Readers, p.StoppedReaders) {
		readers.Add(cmp.Or(r.Name, "(unnamed)"), r.Kind, r.Id, cli.FormatNonZero(r.Secrets), strconv.FormatBool(r.Selected), map[bool]string{true: "yes"}[i >= len(p.Readers)])
	}
	for _, path := range slices.Sorted(maps.Keys(p.Leases)) {
		leases.Add(path, cli.FormatNonZero(p.Leases[path]))
	}
	return append(text, countsText(p.Counts), leases.Or(cli.Facts{}), readers.Or(cli.Facts{}), recipientsText(p.Recipients),
		exclusionsText(p.Exclusions), excludedText(p.Exclusions), slices.Concat(
			labelled("Policies with read access", strings.Join(p.Policies, ", ")), labelled("Consequence", p.Consequences...),
			labelled("Approvals needed", cli.FormatNonZero(p.Required)), labelled("WARNING", p.Warnings...), labelled("WOULD BE REJECTED", p.Obstacle)))
}

func settingsFacts(s *conclavev1.BreakGlassSettings) cli.Facts {
	f := cli.Facts{{"Threshold", cli.FormatNonZero(s.GetThreshold())}}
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
		return cli.Line("No approvers are configured. Set them with --approvers and --threshold.")
	}
	last := "never"
	if r.LastDrill != nil {
		last = cli.FormatTime(r.LastDrill.AsTime())
	}
	return append(settingsFacts(r.Settings), cli.Facts{{"Last drill", last}, {"UNABLE TO APPROVE", strings.Join(r.Unable, ", ")}}...)
}

func orderState(o *conclavev1.Order) string {
	text := order.DisplayState(o)
	if o.InForce {
		text += ", in force"
	}
	for _, status := range []string{order.Failed, order.Manual, order.Residual, order.Accepted} {
		if n := order.Count(o.Counts, status); n > 0 {
			text += fmt.Sprintf(", %d %s", n, status)
		}
	}
	if len(o.Confirmation.GetUnconfirmed()) > 0 {
		text += ", " + confirmation.Summary(o.Confirmation)
	}
	return text
}

// orderText has all that an approver signs.
func orderText(o *conclavev1.Order) cli.Sections {
	s, approvals := o.Statement, fmt.Sprintf("%d of %d", len(o.Approvals), o.Required)
	for _, a := range o.Approvals {
		approvals += ", " + a.Name
	}
	f := cli.Facts{
		{"Order", s.Id},
		{"Incident", s.Incident},
		{"Reason", s.Reason},
		{"Proposed by", s.Proposer},
		{"Actions", order.Summary(s)},
		{"Policies", strings.Join(s.Policies, ", ")},
		{"Target limit", cli.FormatNonZero(s.Bound)},
		{"State", orderState(o)},
		{"Approvals", approvals},
		{"New since the plan", cli.FormatNonZero(o.Late)},
	}
	if isPending(o) {
		f = append(f, [2]string{"Expires", cli.FormatTime(s.Expires.AsTime())})
	}
	if o.ResidualUntil != nil {
		f = append(f, [2]string{"Residual until", cli.FormatTime(o.ResidualUntil.AsTime())})
	}
	if s.RehearseApproval {
		f = append(f, [2]string{"Drill", "this order only tests that the approvers can sign"})
	}
	if s.Emergency {
		f = append(f, [2]string{"EMERGENCY", "takes effect with one approval, and raises an alarm"})
	}
	return cli.Sections{f, settingsFacts(s.Settings), countsText(o.Counts), exclusionsText(o.Exclusions), excludedText(o.Exclusions), labelled("WARNING", o.Warnings...)}
}

func nextSteps(o *conclavev1.Order) (all cli.Facts) {
	add := func(holds bool, what, command string) {
		if holds {
			all = append(all, [2]string{what, "conclave breakglass " + command + " " + advice.Quote(o.Statement.Id)})
		}
	}
	if isPending(o) {
		all = cli.Facts{{"To approve", "conclave approval approve --kind breakglass " + advice.Quote(o.Statement.Id)}}
	}
	add(o.Statement.Role != "" && (isPending(o) || o.InForce), "To claim the token", "claim")
	add(o.State == order.Running, "To follow progress", "status --wait")
	add(order.Count(o.Counts, order.Waiting, order.Manual, order.Failed, order.Residual) > 0, "To list open targets", "targets --open")
	add(isResidual(o), "To accept the risk", "accept --reason TEXT")
	return all
}

func ordersText(all []*conclavev1.Order) fmt.Stringer {
	t := cli.NewTable("ORDER", "INCIDENT", "PROPOSED", "STATE", "ACTIONS")
	for _, o := range all {
		t.Add(o.Statement.Id, o.Statement.Incident, cli.FormatTime(o.Timeline[0].Time.AsTime()), orderState(o), order.Summary(o.Statement))
	}
	return t.Or(cli.Line("No orders found."))
}

func drillText(r *conclavev1.DrillReport) cli.Sections {
	verdicts := map[bool]string{true: "pass", false: "FAIL"}
	t, kind := cli.NewTable("CHECK", "VERDICT", "RESULT"), "Drill"
	for _, c := range r.Checks {
		t.Add(c.Name, verdicts[c.Passed], c.Result)
	}
	if r.Order == "" {
		kind = "Dry run"
	}
	return cli.Sections{t, append(cli.Facts{{kind, verdicts[r.Passed]}, {"Cluster", r.Cluster}, {"Time", cli.FormatTime(r.Time.AsTime())}, {"Operator", r.Operator}}, labelled("Not covered", r.Omitted...)...)}
}
