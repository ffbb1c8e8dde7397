package govern

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func reviewCommand() *cobra.Command {
	c := cli.Group("review", "Review the access to an owner's secrets",
		startReview(), listReviews(), showReview(), decide("keep", "Keep grants"), decide("remove", "Mark grants for removal"), signOff(), cancelReview())
	c.Long = `Review the access to an owner's secrets. A reviewer keeps or removes each grant,
and signs off. The removals take effect with the sign-off.

REVIEW is the ID of a review, or an owner for that owner's newest review.`
	return c
}

// onReview runs a command on the review that its first argument names.
func onReview(do func(*cobra.Command, client.Access, *conclavev1.AccessReview, []string) error) func(*cobra.Command, []string) error {
	return run(func(c *cobra.Command, api client.Access, args []string) error {
		all, err := api.Reviews(c.Context())
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all.Reviews, func(r *conclavev1.AccessReview) bool { return r.Id == args[0] || strings.EqualFold(r.Owner, args[0]) })
		if i < 0 {
			return fmt.Errorf("no review has the ID or owner %q; run 'conclave access review list'", args[0])
		}
		r, err := api.Review(c.Context(), all.Reviews[i].Id)
		if err != nil {
			return err
		}
		return do(c, api, r, args[1:])
	})
}

func tally(r *conclavev1.AccessReview) string {
	return fmt.Sprintf("%d keep, %d remove, %d undecided", r.Kept, r.Removed, r.Undecided)
}

func reviewText(r *conclavev1.AccessReview) fmt.Stringer {
	t := cli.NewTable("GRANT", "IDENTITY", "NAMESPACE", "THROUGH", "POLICIES", "ACCESS", "SECRETS", "LAST READ", "DECISION")
	for _, g := range r.Grants {
		t.Add(g.Id, withName(g), g.Namespace, cmp.Or(g.GetRole(), g.Through), commas(g.Policies), commas(g.Access),
			fmt.Sprint(g.Secrets), cmp.Or(timeOf(g.LastUsed), "none"), g.Decision)
	}
	return cli.Sections{cli.Facts{
		{"Review", r.Id},
		{"Owner", r.Owner},
		{"State", r.State},
		{"Reviewers", commas(r.Reviewers)},
		{"Due", timeOf(r.Due)},
		{"Decisions", tally(r)},
		{"Signed off", timeOf(r.SignedOff)},
		{"Signed off by", r.SignedOffBy},
	}, t, notCovered(r.NotCovered)}
}

func removals(r *conclavev1.AccessReview) list {
	l := list{heading: "Removals"}
	for _, g := range r.Grants {
		if g.Decision == "remove" {
			l.lines = append(l.lines, fmt.Sprintf("%s (%s): %s", g.Identity, commas(append([]string{g.Through}, g.Policies...)), g.Removal))
		}
	}
	return l
}

func startReview() *cobra.Command {
	request := new(conclavev1.StartAccessReviewRequest)
	var due cli.Duration
	c := &cobra.Command{
		Use: "start OWNER", Short: "Start a review of an owner's secrets", Args: cli.Positional("OWNER"),
		Example: "  conclave access review start payments --reviewer group:security",
		RunE: run(func(c *cobra.Command, api client.Access, args []string) error {
			request.Owner, request.DueSeconds = args[0], uint64(time.Duration(due)/time.Second)
			r, err := api.StartReview(c.Context(), request)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, reviewText(r))
		}),
	}
	c.Flags().StringSliceVar(&request.Reviewers, "reviewer", nil, "`name` of a person or group that can decide and sign off; repeatable")
	cli.NamesPeople(c, "reviewer")
	c.Flags().Var(&due, "due", "time until the review is overdue (default 14d)")
	cli.Must(c.MarkFlagRequired("reviewer"))
	return c
}

func listReviews() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List reviews", Args: cli.Positional(), Example: "  conclave access review list",
		RunE: run(func(c *cobra.Command, api client.Access, _ []string) error {
			all, err := api.Reviews(c.Context())
			if err != nil {
				return err
			}
			t := cli.NewTable("REVIEW", "OWNER", "STATE", "DUE", "DECISIONS", "SIGNED OFF BY")
			for _, r := range all.Reviews {
				t.Add(r.Id, r.Owner, r.State, timeOf(r.Due), tally(r), r.SignedOffBy)
			}
			return cli.ShowMessage(c, all, t.Or(cli.Line("No reviews found. Run `conclave access review start` to start one.")))
		}),
	}
}

func showReview() *cobra.Command {
	return &cobra.Command{
		Use: "show REVIEW", Short: "Show the grants of a review", Args: cli.Positional("REVIEW"), Example: "  conclave access review show payments",
		RunE: onReview(func(c *cobra.Command, _ client.Access, r *conclavev1.AccessReview, _ []string) error {
			return cli.ShowMessage(c, r, reviewText(r))
		}),
	}
}

func decide(decision, short string) *cobra.Command {
	var rest bool
	c := &cobra.Command{
		Use: decision + " REVIEW [GRANT...]", Short: short, Args: cli.Positional("REVIEW", "[GRANT...]"),
		Long:    short + ". GRANT is an ID, or an identity or METHOD:NAME for all its grants.",
		Example: "  conclave access review " + decision + " payments entity:ada",
		RunE: onReview(func(c *cobra.Command, api client.Access, r *conclavev1.AccessReview, names []string) error {
			ids, err := selectGrants(r, names, rest)
			if err != nil {
				return err
			}
			request := &conclavev1.AccessReviewDecisions{Remove: ids}
			if decision == "keep" {
				request = &conclavev1.AccessReviewDecisions{Keep: ids}
			}
			if r, err = api.Decide(c.Context(), r.Id, request); err != nil {
				return err
			}
			return cli.ShowMessage(c, r, cli.Sections{cli.Linef("Recorded %s: %s.", cli.Plural(len(ids), "decision"), tally(r)), removals(r)})
		}),
	}
	c.Flags().BoolVar(&rest, "undecided", false, "select all grants without a decision")
	return c
}

func selectGrants(r *conclavev1.AccessReview, names []string, undecided bool) (ids []string, err error) {
	if len(names) == 0 && !undecided {
		return nil, cli.Usagef("specify a GRANT or --undecided")
	}
	known := map[string]bool{}
	for _, g := range r.Grants {
		isSelected := undecided && g.Decision == ""
		for _, name := range namesOfGrant(g) {
			known[name], isSelected = true, isSelected || slices.Contains(names, name)
		}
		if isSelected {
			ids = append(ids, g.Id)
		}
	}
	for _, name := range names {
		if !known[name] {
			return nil, fmt.Errorf("the review has no grant or identity %q; write a person as METHOD:NAME, or run 'conclave access review show %s'", name, advice.Quote(r.Id))
		}
	}
	return ids, nil
}

// namesOfGrant returns what selects a grant: its ID, its identity, and the name that "team show"
// has.
func namesOfGrant(g *conclavev1.ReviewedGrant) []string {
	names := []string{g.Id, strings.TrimPrefix(g.Namespace+"/"+g.Identity, "/")}
	if g.Name != nil {
		names = append(names, strings.TrimPrefix(g.Namespace+"/"+g.GetName(), "/"))
	}
	return names
}

func signOff() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "sign-off REVIEW", Short: "Complete a review and apply its removals", Args: cli.Positional("REVIEW"),
		Example: "  conclave access review sign-off payments",
		RunE:    func(c *cobra.Command, args []string) error { return SignOff(c, args[0]) },
	})
}

// SignOff completes the access review with an ID, or that of an owner.
func SignOff(c *cobra.Command, name string) error {
	return onReview(func(c *cobra.Command, api client.Access, r *conclavev1.AccessReview, _ []string) error {
		err := cli.Confirm(c, "%sThis completes the review (%s). A removal also ends the grant's access to other owners' secrets.", removals(r), tally(r))
		if err != nil {
			return err
		}
		if r, err = api.SignOff(c.Context(), r); err != nil {
			return err
		}
		done := cli.Linef("Signed off the review of %s and removed %s.", cli.Printable(r.Owner), cli.Plural(r.Removed, "grant"))
		return cli.ShowMessage(c, r, cli.Sections{done, notCovered(r.NotCovered)})
	})(c, []string{name})
}

func cancelReview() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "cancel REVIEW", Short: "Delete a review that is not signed off", Args: cli.Positional("REVIEW"),
		Example: "  conclave access review cancel payments",
		RunE: onReview(func(c *cobra.Command, api client.Access, r *conclavev1.AccessReview, _ []string) error {
			if err := cli.Confirm(c, "This discards the review and its decisions (%s).", tally(r)); err != nil {
				return err
			}
			if err := api.CancelReview(c.Context(), r.Id); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"id": r.Id}, cli.Linef("Canceled the review of %s.", cli.Printable(r.Owner)))
		}),
	})
}

func withName(g *conclavev1.ReviewedGrant) string {
	if g.Name == nil || strings.HasSuffix(g.Identity, ")") { // an entity has its login already
		return g.Identity
	}
	return g.Identity + " (" + g.GetName() + ")"
}
