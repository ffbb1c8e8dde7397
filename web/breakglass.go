package web

import (
	"cmp"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/confirmation"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const (
	ordersPath = "sys/breakglass/orders"
	// approvalTime is how long the approvers have to sign a new order.
	approvalTime = time.Hour
)

func orderLink(id string) string { return link("breakglass/order", "id", id) }

func orderBadges(o *conclavev1.Order) view.Cell {
	return view.Cell{
		badge(order.DisplayState(o)), view.Badge(view.Bad, "In force").If(o.InForce), badge("drill").If(o.Statement.Drill),
		view.Badge(view.Bad, "Emergency").If(o.Statement.Emergency),
		view.Badge(view.Bad, capitalize(confirmation.Summary(o.Confirmation))).If(len(o.Confirmation.GetUnconfirmed()) > 0),
	}
}

func ordersPage(r *request) (*view.Page, error) {
	out, err := read[conclavev1.Orders](r, ordersPath, r.paging())
	t := view.NewTable("Incident", "Order", "Proposed by", "Status").
		Or("No orders", "An order revokes, disables and rotates everything that a selector matches.", r.command("breakglass plan environment=prod"))
	for _, o := range out.Orders {
		proposer, _, _ := strings.Cut(o.Statement.Proposer, " (certificate ") // the order's page has the serial number
		t.Add(view.Text(o.Statement.Incident).To(orderLink(o.Statement.Id)), view.Mono(order.Summary(o.Statement)), proposer, orderBadges(o))
	}
	page := &view.Page{Title: "Break-glass", Lead: "Contain an incident with one approved order."}
	page.Actions = view.Cell{view.Button("New order", "breakglass/new").Primary().Unless(r.denial("read sys/breakglass/plan"))}
	return page.Add(
		r.card("Readiness", "read sys/breakglass/settings", r.fillReadiness),
		view.NewCard("Orders", r.paged(t, out.GetNextAfter())),
		r.card("Last passed drill", "read sys/breakglass/drills/last", r.fillDrill),
	), err
}

func (r *request) fillReadiness(c *view.Card) error {
	out, err := read[conclavev1.BreakGlassReadiness](r, "sys/breakglass/settings", nil)
	if unlessMissing(err) != nil {
		return err
	}
	var approvers view.Cell
	for _, a := range out.Settings.GetApprovers() {
		approvers = append(approvers, view.Tag(a.Name))
	}
	if approvers == nil {
		c.Add(view.Empty{Title: "No approvers", Text: "Name them before an incident.", Command: r.command("breakglass setup --approvers alice,bob --threshold 2")})
		return nil
	}
	unable := each(out.Unable, func(name string) view.Span { return view.Badge(view.Bad, name) })
	c.Add(view.Facts{}.With("Approvers", approvers).With("Required", plural(out.Settings.Threshold, "approval")).
		With("Cannot approve", unable).With("Last drill", view.Time(out.LastDrill)))
	return nil
}

func (r *request) fillDrill(c *view.Card) error {
	report, err := read[conclavev1.DrillReport](r, "sys/breakglass/drills/last", nil)
	if fault.Is(err, fault.NotFound) {
		c.Add(view.Empty{Title: "No drill has passed", Text: "A drill runs a real order against test credentials.", Command: r.command("breakglass drill")})
	}
	if err != nil {
		return unlessMissing(err)
	}
	for _, check := range report.Checks {
		c.Add(view.Items{{Tone: view.Good, Title: view.CellOf(capitalize(check.Name)), Detail: capitalize(check.Result)}})
	}
	c.Add(view.Notes(prefixed("Not tested: ", report.Omitted))).Note = "Run by " + report.Operator + " at " + span.Date(report.Time.AsTime())
	return nil
}

func proposePage(r *request) (*view.Page, error) {
	selector, actions := lines(r.text("selector")), r.in.PostForm["actions"]
	form := &view.Form{
		Fields: []view.Field{
			{Control: view.Hidden, Name: "previewed"},
			{
				Control: view.Area, Name: "selector", Label: "Selector", Placeholder: "group=ci\nenvironment=prod", Required: true,
				Help: "One term per line, such as path=, owner=, environment=, entity=, group= or namespace=. A target must match each key.",
			},
			{
				Control: view.Checks, Name: "actions", Label: "Actions",
				Options: strings.Fields("revoke disable rotate quarantine lock read-only seal"), Checked: strings.Fields("revoke disable rotate"),
			},
			{Name: "incident", Label: "Incident", Placeholder: "INC-42"},
			{Name: "reason", Label: "Reason"},
		},
		Buttons: []view.Submit{{Text: "Preview", Do: "preview"}}, Cancel: "breakglass",
		Command: r.command("breakglass order {selector...} --do {actions} --incident {incident} --reason {reason}"),
	}
	page := &view.Page{Title: "New order", Lead: "Nothing changes until the approvers have signed.", Crumbs: crumb("Break-glass", "breakglass")}
	page.Add(view.NewCard("", form))
	r.submit(form, func() error {
		if len(actions) == 0 {
			return fault.New(fault.Invalid, "select at least one action")
		}
		in := fields{"selector": selector, "actions": actions}
		plan, err := read[conclavev1.Plan](r, "sys/breakglass/plan", in)
		if err != nil {
			return err
		}
		page.Add(view.Results{r.planCard(plan)})
		form.Fields[0].Value, form.Buttons[0].Secondary = digestOf(in), true
		form.Buttons = append(form.Buttons, view.Submit{Text: "Propose order", Do: "propose", Danger: true, Denial: cmp.Or(plan.Obstacle, r.denial("update "+ordersPath))})
		if r.action() != "propose" {
			return nil
		}
		if r.field("previewed") != form.Fields[0].Value {
			return fault.New(fault.Conflict, "the selector or the actions have changed; check the new preview, and propose again")
		}
		return r.proposeOrder(in, r.field("incident"))
	})
	return page, nil
}

func (r *request) proposeOrder(in fields, incident string) error {
	in["incident"], in["reason"] = incident, r.field("reason")
	in["expires"] = time.Now().Add(approvalTime).Truncate(time.Second)
	o, err := call[conclavev1.Order](r, "write", ordersPath, in)
	return r.finish(err, orderLink(o.Statement.GetId()), "Proposed the order. It requires %s.", plural(o.Required, "approval"))
}

func (r *request) planCard(plan *conclavev1.Plan) *view.Card {
	card := view.NewCard("What this order would affect", warnings(slices.Concat(lines(plan.Obstacle), plan.Consequences, plan.Warnings))...)
	card.Note = plural(order.Count(plan.Counts), "target") + ", " + plural(plan.Required, "approval") + " required"
	var readers, stopped, recipients view.Cell
	for _, c := range plan.Readers {
		readers = append(readers, view.Tag(cmp.Or(c.Name, c.Id)))
	}
	for _, c := range plan.StoppedReaders {
		stopped = append(stopped, view.Tag(cmp.Or(c.Name, c.Id)))
	}
	for _, w := range plan.Recipients {
		recipients = append(recipients, view.Tag(w.Webhook+" at "+w.Host))
	}
	facts := view.Facts{}.With("Targets", countsOf(plan.Counts)).With("Readers", readers).With("Stopped readers", stopped).With("Webhooks that receive values", recipients)
	return card.Add(facts, r.targetTable(plan.Targets), exclusionsOf(plan.Exclusions))
}

func countsOf(counts []*conclavev1.OrderCount) (all view.Cell) {
	for _, c := range counts {
		all = append(all, view.Badge(toneOf(c.Status), c.Kind+": "+number(c.Count)+" "+c.Status))
	}
	return all
}

func exclusionsOf(all []*conclavev1.OrderExclusion) (items view.Items) {
	for _, e := range all {
		item := view.Item{Tone: view.Warn, Title: view.CellOf("Left out: " + number(e.Count)), Detail: capitalize(e.Detail)}
		if order.IsExpected(e.Reason) {
			item.Tone = view.Neutral
		}
		items = append(items, item)
	}
	return items
}
