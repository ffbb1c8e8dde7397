//go:build linux

package web_test

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"testing"

	"github.com/conclave-secrets/conclave/web"
)

func TestADeletedPolicyCanBeRestored(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	root, rules := w.asRoot(), allow("secret/a", "read")
	root.get("access/policy").submit("Save", "name", " ", "policy", rules).hasStatus(http.StatusBadRequest).shows("Enter a name")
	root.get("access/policy").submit("Save", "name", "old", "policy", rules).follow("Delete").submit("Delete policy").shows("Deleted policies").
		follow("old").follow("Open in the editor").submit("Save").shows("Saved the policy")
	w.expect(w.read("sys/policies/acl/old")["policy"], rules)
	root.get("access/policies").hides("Deleted policies")
}

func TestAReviewNeedsASecondPersonAndCanBeCanceled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.withTeam()
	w.addPerson("olga", allow("*", everything))
	form := w.signIn("olga").get("access/reviews").follow("Start a review")
	form.submit("Start review", "owner", "web", "reviewers", "olga").shows("add another reviewer")
	form.submit("Start review", "owner", "web", "reviewers", "olga, ada").shows("Review of web", "grants decided").
		submit("Cancel review").submit("Discard the review").shows("Canceled the review", "No access reviews")
}

func TestRollbackAfterAnotherWrite(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	put := func() { w.write("secret/data/app", fields{"data": fields{"password": rand.Text()}}) }
	put()
	w.markCompromised("secret/app")
	put()
	form := w.asRoot().get("secrets/rollback?path=secret/app&version=1")
	put()
	form.submit("Roll back").shows("version 3 was written").submit("Roll back").shows("Saved version 4", "restored value is compromised")
}

func TestRotationNamesTheOverdueField(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.addOverdue("db")
	w.callAs(w.operator, "patch", "secret/data/old/db", fields{"data": fields{"password": rand.Text()}})
	w.asRoot().get("rotation").follow("secret/old/db").shows("Overdue: pin.")
	w.addPerson("auditor", allow("secret/metadata/*", "read"))
	w.signIn("auditor").get("rotation/show?path=secret/old/db").shows("Overdue").hides("Overdue: ")
}

func TestAuditShowsItsFilters(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/pay/db", fields{"data": fields{"password": rand.Text()}})
	root := w.asRoot()
	root.get("audit?path=secret/pay/*").shows("no wildcards").follow("Search secret/pay").shows("secret/data/pay/db").hides("no wildcards")
	filter := url.Values{}
	for _, n := range elements(root.get("audit?incident=INC-1").root, "input") {
		filter.Set(attribute(n, "name"), attribute(n, "value"))
	}
	w.expect(filter.Get("incident"), "INC-1")
}

func TestClusterPageFollowsTheCluster(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.expect(attribute(elements(w.asRoot().get("cluster").root, "main")[0], "data-poll"), "cluster")
	for id, want := range map[string]string{"silence/n3.14": "Node not responding: n3", "link/n1.1/n3.2": "Connection between nodes: n1, n3", "disk-stall": "Disk stall"} {
		w.expect(web.AlarmTitle(id), want)
	}
}
