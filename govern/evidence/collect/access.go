package collect

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/govern/review"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var accessItem = definition{"access", "Access and reviews", (*item).access, []criterion{
	{
		text:  "The access to each owner's secrets was reviewed and signed off recently, and no review is overdue.",
		check: (*item).checkReviews,
	},
}}

// analyze returns a fact from the effective access in all namespaces. The author needs an
// endpoint's permission in each of them.
func analyze[T any](it *item, name, endpoint string, compute func(*effective.Graph) (T, error)) (fact T) {
	for _, namespace := range it.namespaces() {
		if !it.permitted(namespace, policy.Read, endpoint) {
			return fact
		}
	}
	fact, err := viewOnce(it, name, "", func(root *state.View) (none T, err error) {
		g, err := it.Effective.Graph(root, it.Now)
		if err != nil {
			return none, err
		}
		return compute(g)
	})
	it.failed("", "the effective access", err)
	return fact
}

// grants are who exists, and what gives them access.
type grants struct {
	principals  []*effective.Principal
	assignments []*effective.Assignment
	notCovered  []string
}

func (it *item) access() {
	all := analyze(it, "grants", "sys/access/what", func(g *effective.Graph) (grants, error) {
		assignments, err := g.Assignments("")
		return grants{g.Principals, assignments, g.NotCovered}, err
	})
	t := it.table("identities", "Identities", "namespace", "identity", "name", "login", "person", "policies")
	for _, p := range all.principals {
		t.Add(p.Namespace, p.Identity, p.Name, p.Login, yesNo(p.Person), list(p.Policies(it.Now)))
	}
	t = it.table("grants", "Effective access", "namespace", "identity", "through", "policies", "access", "secrets", "last_read", "unused", "name", "limited_role")
	for _, a := range all.assignments {
		unused := ""
		if slices.Contains(a.Access, "read") {
			unused = yesNo(it.olderThan(timeOf(a.LastUsed), it.want.MaxInactiveSeconds))
		}
		t.Add(a.Namespace, a.Identity, a.Through, list(a.Policies), list(a.Access), fmt.Sprint(a.Secrets), stamp(a.LastUsed), unused, a.GetName(), a.GetRole())
	}
	it.notCovered(all.notCovered...)
	it.notCovered("An app identity that was added with previews=true can also write and remove the app's previews. The changes of access show that setting, and so does the list of an app's identities.")
	it.notCovered("A grant is marked as unused if no read was recorded within " + duration(it.want.MaxInactiveSeconds) + ". That is for a review to decide on, and is no violation.")
}

// owner is an owner label in a namespace, in lowercase.
type owner struct{ namespace, name string }

func (it *item) checkReviews() int {
	t := it.table("reviews", "Access reviews", "namespace", "review", "owner", "state", "started", "signed_off", "signed_off_by", "kept", "removed", "started_by", "not_covered")
	decisions := it.table("decisions", "Decisions of the reviews in the period", "namespace", "review", "identity", "through", "policies", "decision", "decided_by")
	reviewed, owned := map[owner]bool{}, 0
	for _, namespace := range it.namespaces() { // parents come first
		if !it.permitted(namespace, policy.Read, "sys/access/reviews") {
			return 0
		}
		all, err := viewOnce(it, "reviews", namespace, func(v *state.View) ([]*conclavev1.AccessReview, error) { return review.All(v, it.Now) })
		if it.failed(namespace, "the access reviews", err) {
			return 0
		}
		for _, r := range all {
			notCovered := r.NotCovered
			if r.SignedOff == nil {
				notCovered = append(slices.Clip(notCovered), "Its removals apply only at the sign-off.")
			}
			t.Add(namespace, r.Id, r.Owner, r.State, stamp(r.Started), stamp(r.SignedOff), r.SignedOffBy, fmt.Sprint(r.Kept), fmt.Sprint(r.Removed), r.StartedBy, strings.Join(notCovered, " "))
			if !it.olderThan(timeOf(r.SignedOff), it.want.ReviewIntervalSeconds) {
				reviewed[owner{namespace, strings.ToLower(r.Owner)}] = true
			}
			if r.SignedOff != nil && !timeOf(r.SignedOff).Before(it.Since) {
				it.listDecisions(namespace, r.Id, decisions)
			}
			if r.State == "overdue" {
				it.violation(namespace, "review "+r.Id, "The review of "+r.Owner+" was due on "+date(timeOf(r.Due))+".", "access review show "+r.Id)
			}
		}
		owned += it.checkOwners(namespace, reviewed)
	}
	if owned+len(it.Gaps) == 0 {
		it.gap("", "The cluster stores no credentials.")
	}
	return owned
}

// listDecisions affects no result, because an author needs only the list of reviews for that.
func (it *item) listDecisions(namespace, id string, t *evidencepack.Table) {
	if !it.Caller.May(policy.Read, path.Join(namespace, "sys/access/reviews", id), it.Now) {
		it.notCovered("The decisions of the review " + id + ", which the author cannot read.")
		return
	}
	all, err := viewOnce(it, "review "+id, namespace, func(v *state.View) ([]*conclavev1.ReviewedGrant, error) { return review.Grants(v, id) })
	it.failed(namespace, "the review "+id, err)
	for _, g := range all {
		t.Add(path.Join(namespace, g.Namespace), id, g.Identity, g.Through, list(g.Policies), g.Decision, g.DecidedBy)
	}
}

// checkOwners returns the number of owners in a namespace.
func (it *item) checkOwners(namespace string, reviewed map[owner]bool) int {
	owners := it.countBy(namespace, "owner", func(c *inventory.Item) string { return c.Owner })
	for _, name := range slices.Sorted(maps.Keys(owners)) {
		covered := reviewed[owner{"", name}]
		for at := path.Clean(namespace); at != "."; at = path.Dir(at) { // a review covers child namespaces
			covered = covered || reviewed[owner{at, name}]
		}
		if !covered {
			problem := fmt.Sprintf("No review of its %s was signed off within %s.", count(owners[name], "credential"), duration(it.want.ReviewIntervalSeconds))
			it.violation(namespace, "owner "+name, problem, "access review start "+advice.Quote(name)+" --reviewer NAME")
		}
	}
	return len(owners)
}

// countBy counts the credentials of a namespace by a label in lowercase. Those without it are a
// gap.
func (it *item) countBy(namespace, label string, value func(*inventory.Item) string) map[string]int {
	counts := map[string]int{}
	for c := range it.credentials(namespace) {
		if !isIssued(c.Kind) {
			counts[strings.ToLower(value(c))]++
		}
	}
	if n := counts[""]; n > 0 {
		it.gap(namespace, "The check cannot cover %s without an %s.", count(n, "credential"), label)
	}
	delete(counts, "")
	return counts
}

// listKeyUsers lists who has access to keys, by their paths from the root namespace.
func (it *item) listKeyUsers(keys []evidencepack.Key) {
	t := it.table("users", "Who can use, export or change the keys", "key", "identity", "namespace", "access", "policy", "through")
	var paths []string
	for _, k := range keys {
		if !k.PublicOnly && k.Kind != clusterKind && it.permitted(k.Namespace, policy.Read, "sys/access/who/"+k.Path) {
			paths = append(paths, path.Join(k.Namespace, k.Path))
		}
	}
	if len(paths) == 0 {
		return
	}
	rows := analyze(it, "key users", "sys/access/what", func(g *effective.Graph) (rows [][]string, err error) {
		for _, at := range paths {
			who, err := g.Who(at)
			if err := cmp.Or(err, it.ctx.Err()); err != nil {
				return nil, err
			}
			for _, a := range who.Grants {
				rows = append(rows, []string{at, a.Identity, a.Namespace, strings.Replace(list(a.Access), "read", "export", 1), a.Policy, a.Through})
			}
		}
		return rows, nil
	})
	t.Rows = append(t.Rows, rows...)
}
