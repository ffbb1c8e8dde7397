//go:build linux

package web_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"
)

const guarded = "payments/ledger/prod/bank-feed"

// requestApproval has a new person ask "admin" for a secret of the example company.
func (w *world) requestApproval() *document {
	w.addPerson("on-call", allow("secret/*", "read"))
	w.write("sys/approval-requirements/secret/"+guarded, fields{"approvers": []string{"admin"}})
	return w.signIn("on-call").get("secrets/show?path=secret/"+guarded).hides("notice bad").submit("Reveal all").
		submit("Request approval", "approval_reason", "The nightly import fails").shows("Pending")
}

func TestWriteThatNeedsApproval(t *testing.T) {
	t.Parallel()
	w, value := newWorld(t, 1), rand.Text()
	w.write("secret/data/app", fields{"data": fields{"key": "old"}})
	w.addPerson("bob", allow("none", "read"))
	w.write("identity/group", fields{"name": "leads", "member_entity_ids": []any{w.read("identity/entity/name/bob")["id"]}})
	w.addPerson("ann", allow("secret/*", "read")+`path "secret/data/app" {
		capabilities = ["patch"]
		control_group = {
			factor "leads" {
				identity {
					group_names = ["leads"]
					approvals = 1
				}
			}
		}
	}`)
	ann := w.signIn("ann")
	ann.get("secrets/show?path=secret/app").follow("Edit").submit("Save", "Value of key", value, "Type of key", "Text").submit("Request approval", "approval_reason", hostileText)
	request := w.signIn("bob").get("approvals").follow("Request to patch").shows(hostileText).hides(value, "<xss")
	request.submit("Reveal the input").shows(value).submit("Approve").shows("Approved")
	w.expect(w.secret("app")["key"], "old")
	ann.get("approvals").follow("secret/data/app").submit("Run once").shows("Used")
	w.expect(w.secret("app")["key"], value)
}

func (w *world) requestAccessException(approver string) {
	w.write("identity/group", fields{"name": "responders"})
	w.callAs(w.addPerson("responder", allow("sys/access/exceptions", "update")), "write", "sys/access/exceptions", fields{
		"identity": "group:responders", "environments": []string{"dev", "prod"}, "reason": "On call", "expires": time.Now().AddDate(0, 1, 0), "approvers": []string{approver},
	})
}

// The console's own list of kinds lacked access exceptions.
func TestInboxLeadsToAnAccessException(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.addPerson("bob", allow("sys/access/*", "read update delete"))
	w.requestAccessException("bob")
	w.addPerson("eve", allow("sys/access/*", "read update"))
	w.signIn("eve").get("approvals").shows("Nothing is waiting", "Waiting for others").follow("Access exception")
	bob := w.signIn("bob")
	approved := bob.get("approvals").hides("notice bad", "Waiting for others").shows("Not shown", "break-glass orders").
		follow("Access exception").shows("On call", "dev, prod").submit("Approve").shows("Approved the exception")
	bob.get("approvals").shows("Nothing is waiting")
	approved.submit("Remove").shows("Removed the exception")
}

func TestAccessReview(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/app", fields{"data": fields{"key": "value"}})
	w.write("secret/metadata/app", fields{"owner": "shop"})
	w.addPerson("reviewer", allow("sys/access/*", "read update"))
	w.addPerson("leaver", allow("secret/data/app", "read"))
	root := w.asRoot()
	root.get("secrets/access?path=secret/app").shows("leaver")
	root.get("access/reviews").follow("Start a review").submit("Start review", "owner", "shop", "reviewers", "entity:reviewer").shows("Started the review")
	review := w.signIn("reviewer").get("approvals").follow("Access review")
	for _, row := range elements(review.root, "tr")[1:] {
		decision := "Keep"
		if strings.Contains(textOf(row), "leaver") {
			decision = "Remove"
		}
		review.root = row
		review = review.submit(decision)
	}
	review.submit("Sign off and apply").shows("Signed off the review")
	root.get("secrets/access?path=secret/app").hides("leaver")
}
