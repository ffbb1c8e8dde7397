package web

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const reviewsPath = "sys/access/reviews"

func reviewLink(id string) string { return link("access/review", "id", id) }

func reviewsPage(r *request) (*view.Page, error) {
	out, err := read[conclavev1.AccessReviews](r, reviewsPath, r.paging())
	t := view.NewTable("Owner", "Reviewers", "Undecided", "Due", "Status").
		Or("No access reviews", "In a review, a second person keeps or removes each grant on an owner's secrets.", r.command("access review start OWNER --reviewer group:security"))
	for _, v := range out.Reviews {
		t.Add(view.Text(v.Owner).To(reviewLink(v.Id)), each(v.Reviewers, view.Tag), v.Undecided, view.Time(v.Due), badge(v.State))
	}
	start := view.Button("Start a review", "access/review/new").Primary().If(r.mayUse("write", reviewsPath))
	return r.accessPage(view.Cell{start}, view.NewCard("", r.paged(t, out.GetNextAfter()))), err
}

func startReviewPage(r *request) (*view.Page, error) {
	form := &view.Form{
		Fields: []view.Field{
			{Name: "owner", Label: "Owner", Required: true, Focus: true, Mono: true, Help: "A team, or the owner label of other secrets."},
			{Name: "reviewers", Label: "Reviewers", Placeholder: "sam, group:security", Required: true, Help: "Separate them with commas. Someone other than you must sign off the review."},
			{Control: view.Select, Name: "due", Label: "Due in", Value: "14d", Options: []string{"7d", "14d", "30d", "90d"}},
			attemptField(),
		},
		Buttons: []view.Submit{{Text: "Start review"}}, Cancel: "access/reviews", Command: r.command("access review start {owner}{reviewers...?--reviewer=} --due {due}"),
	}
	r.submit(form, func() error {
		due, _ := span.Parse(r.field("due")) // zero is the default
		out, err := call[conclavev1.AccessReview](r, "write", reviewsPath, fields{
			"owner": r.field("owner"), "reviewers": lines(strings.ReplaceAll(r.field("reviewers"), ",", "\n")), "due_seconds": int64(due.Seconds()),
		})
		return r.finish(err, reviewLink(out.Id), "Started the review of %s. Its reviewers find it under Approvals.", out.Owner)
	})
	return &view.Page{Title: "Start a review", Crumbs: crumb("Reviews", "access/reviews"), Blocks: []view.Block{view.NewCard("", form)}}, nil
}

func reviewPage(r *request) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	path := reviewsPath + "/" + id
	switch decision := r.action(); decision {
	case "keep", "remove": // without a redirect, so that the page keeps its position
		if err := r.write(path+"/decide", fields{decision: []string{r.query.Get("grant")}}); err != nil {
			return nil, err
		}
	case "cancel":
		return nil, r.finish(r.delete(path), "access/reviews", "Canceled the review. No access was changed.")
	case "sign-off":
		return nil, r.finish(r.write(path+"/sign-off", fields{"version": r.field("version")}), reviewLink(id), "Signed off the review, and applied its removals.")
	}
	v, err := read[conclavev1.AccessReview](r, path, nil)
	if err != nil {
		return nil, err
	}
	decided := int(v.Kept + v.Removed)
	summary := view.NewCard("", view.Progress{Label: number(decided) + " of " + plural(len(v.Grants), "grant") + " decided", Done: decided, All: len(v.Grants)},
		view.Facts{}.With("Reviewers", each(v.Reviewers, view.Tag)).With("Due", view.Date(v.Due)).With("To remove", plural(v.Removed, "grant")).With("Signed off by", v.SignedOffBy))
	if v.SignedOff == nil {
		denial := r.denial("update " + path + "/sign-off")
		if v.Undecided > 0 {
			denial = "Decide on every grant first."
		}
		summary.Add(&view.Form{
			Fields: []view.Field{versionField(v.Version)}, Command: r.command("access review sign-off %s", id),
			Buttons: []view.Submit{{Text: "Sign off and apply", Do: "sign-off", Denial: denial}},
		})
	}
	page := &view.Page{Title: "Review of " + v.Owner, Crumbs: crumb("Reviews", "access/reviews"), Badges: view.Cell{badge(v.State)}}
	page.Actions = view.Cell{view.Post("Cancel review", r.here(), "ask").Danger().If(v.SignedOff == nil && r.denial("delete "+path) == "" && r.action() != "ask")}
	if r.action() == "ask" {
		confirm := view.Cell{view.Post("Discard the review", r.here(), "cancel").Danger(), view.Button("Keep it", r.here())}
		page.Add(view.Notice{Tone: view.Warn, Text: "Canceling discards the review with its " + plural(decided, "decision") + ", and removes no access.", Actions: confirm})
	}
	grants := r.grantTable(v.Grants, v.SignedOff == nil && r.may("update "+path+"/decide"))
	return page.Add(view.Columns{Main: []view.Block{view.NewCard("Grants", grants)}, Side: []view.Block{summary, view.Notes(v.NotCovered)}}), nil
}

func (r *request) grantTable(grants []*conclavev1.ReviewedGrant, decidable bool) *view.Table {
	t, next := view.NewTable("Identity", "Last read", "Status", "").Or("No grants", "", ""), ""
	grants = grants[1+slices.IndexFunc(grants, func(g *conclavev1.ReviewedGrant) bool { return g.Id == r.query.Get("after") }):]
	if len(grants) > pageSize {
		grants, next = grants[:pageSize], grants[pageSize-1].Id
	}
	for _, g := range grants {
		who := view.Cell{
			view.Path(g.Identity), view.Tag(g.Namespace), view.Detail(strings.Join(g.Access, ", ") + " on " + plural(g.Secrets, "secret") + " · " + g.Through),
			view.Detail("Removal: " + g.Removal).If(g.Decision == "remove"),
		}
		target := r.here("grant", g.Id)
		t.Add(who, cmp.Or(view.Time(g.LastUsed), view.Muted("None")), view.Cell{badge(cmp.Or(g.Decision, "undecided")), badge("manual").If(g.Manual && g.Decision == "remove")},
			view.Cell{view.Post("Keep", target, "keep").If(decidable), view.Post("Remove", target, "remove").Danger().If(decidable)})
	}
	return r.paged(t, next)
}
