package collect

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

var revocationItem = definition{"revocation", "Emergency revocation", (*item).revocation, []criterion{
	{
		text:  "Enough approvers can sign a break-glass order.",
		check: (*item).checkApprovers,
	},
	{
		text:  "A drill has passed recently.",
		check: (*item).checkDrill,
	},
	{
		text:  "No order is unfinished after a day. For the orders of the period, that includes manual and failed targets.",
		check: (*item).checkOrders, metIfNone: true,
	},
}}

// incomplete replaces the state done while an order has manual or failed targets.
const incomplete = "incomplete"

// orderTime is how many seconds an order may take.
const orderTime = 24 * 60 * 60

func (it *item) readiness() *conclavev1.BreakGlassReadiness {
	return read[*conclavev1.BreakGlassReadiness](it, "", "sys/breakglass/settings", nil)
}

func approversOf(r *conclavev1.BreakGlassReadiness) (names []string) {
	for _, a := range r.Settings.GetApprovers() {
		names = append(names, a.Name)
	}
	return names
}

func (it *item) checkOrders() int {
	it.noteLoss("orders and drills")
	t := it.table("orders", "Drills and orders", "order", "kind", "incident", "actions", "selector", "state", "approved_by", "proposed", "seconds_to_finish", "open_targets", "blocks_requests")
	timeline := it.table("timelines", "Timelines", "order", "time", "event", "detail")
	remaining := it.table("remaining", "What orders have left", "order", "kind", "namespace", "target", "status", "detail")
	for _, o := range read[*conclavev1.Orders](it, "", "sys/breakglass/orders", nil).GetOrders() {
		s, proposed := o.Statement, timeOf(o.Timeline[0].Time)
		state, open := o.State, order.Count(o.Counts, order.Manual, order.Failed)
		if state == order.Done && open > 0 && !s.Drill {
			state = incomplete
		}
		unfinished := state == order.Running || state == order.Residual || state == incomplete
		// The cluster never learns of some manual steps, so an incomplete order affects only its
		// period.
		if (!unfinished || state == incomplete) && timeOf(o.Timeline[len(o.Timeline)-1].Time).Before(it.Since) {
			continue
		}
		kind, took := "order", ""
		if s.Drill {
			kind = "drill"
		}
		var approvers []string
		for _, a := range o.Approvals {
			if approvers = append(approvers, a.Name); a.EntityId == "" {
				approvers[len(approvers)-1] += " (unverified: no entity)"
			}
		}
		for _, e := range o.Timeline {
			timeline.Add(s.Id, stamp(e.Time), e.Event, e.Detail)
			if e.Event == order.Done && !unfinished {
				took = fmt.Sprintf("%.1f", timeOf(e.Time).Sub(proposed).Seconds())
			}
		}
		t.Add(s.Id, kind, s.Incident, list(s.Actions), list(s.Selector), state, list(approvers), evidencepack.Stamp(proposed), took, fmt.Sprint(open), yesNo(o.InForce))
		if !s.Drill && order.Count(o.Counts, leftOver...) > 0 {
			for _, x := range it.remainingTargets(s.Id) {
				remaining.Add(s.Id, x.Kind, x.Namespace, x.Id, x.Status, x.Detail)
			}
		}
		if unfinished && !s.Drill && it.olderThan(proposed, orderTime) {
			it.violation("", "order "+s.Id, fmt.Sprintf("The order for %s of %s is still %s.", s.Incident, date(proposed), state), "breakglass status "+s.Id)
		}
	}
	return t.Len()
}

// leftOver are the statuses of targets that may still work.
var leftOver = []string{order.Waiting, order.Manual, order.Failed, order.Residual, order.Accepted}

// remainingTargets notes no gap for a denial, because the policies of earlier authors lack the
// path.
func (it *item) remainingTargets(id string) (all []*conclavev1.OrderTarget) {
	path := "sys/breakglass/orders/" + id + "/targets"
	for after := ""; ; {
		page, err := send[*conclavev1.OrderTargets](it, "", engine.Read, path, &conclavev1.OrderTargetsRequest{After: after})
		if fault.Is(err, fault.Denied) {
			it.notCovered("The targets of the order " + id + ", because the author cannot read " + path + ".")
			return all
		} else if it.failed("", path, err) {
			return all
		}
		for _, t := range page.Targets {
			if t.Status == order.Waiting || t.Status == order.Failed { // the message is another system's, and could quote anything
				t.Detail = ""
			}
			if slices.Contains(leftOver, t.Status) {
				all = append(all, t)
			}
		}
		if after = page.GetNextAfter(); after == "" {
			return all
		}
	}
}

func (it *item) revocation() {
	it.notCovered("Orders that the cluster no longer keeps. The audit log has them.",
		"Earlier versions of rotated transit keys, which still decrypt until min_decryption_version is raised.")
}

func (it *item) checkApprovers() int {
	r := it.readiness()
	if r == nil {
		return 0
	}
	approvers, required := approversOf(r), int(r.Settings.GetThreshold())
	it.table("readiness", "Readiness", "approvers", "required", "unavailable", "last_passed_drill").
		Add(list(approvers), strconv.Itoa(required), list(r.Unable), stamp(r.LastDrill))
	const settings, setup = "sys/breakglass/settings", "breakglass setup --approvers NAMES --threshold N"
	switch able := int(r.GetPeople()); {
	case r.Settings == nil:
		it.violation("", settings, "No approvers are configured.", setup)
	case able < required:
		it.violation("", settings, fmt.Sprintf("An order needs %d approvers, but only %d can sign.", required, able), setup)
	}
	return len(approvers)
}

func (it *item) checkDrill() int {
	r := it.readiness()
	if r == nil {
		return 0
	}
	limit := it.want.DrillIntervalSeconds
	if limit = min(limit, cmp.Or(r.Settings.GetDrillIntervalSeconds(), limit)); it.olderThan(timeOf(r.LastDrill), limit) {
		it.violation("", "sys/breakglass/drills", "No drill has passed within "+duration(limit)+".", "breakglass drill")
	}
	return 1
}
