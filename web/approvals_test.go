//go:build linux

package web_test

import (
	"crypto/rand"
	"testing"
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
	ann.get("secrets/show?path=secret/app").follow("Edit").submit("Save", "Value of key", value).submit("Request approval", "approval_reason", hostileText)
	request := w.signIn("bob").get("approvals").follow("Request to patch").shows(hostileText).hides(value, "<xss")
	request.submit("Reveal the input").shows(value).submit("Approve").shows("Approved")
	w.expect(w.secret("app")["key"], "old")
	ann.get("approvals").follow("secret/data/app").submit("Run once").shows("Used")
	w.expect(w.secret("app")["key"], value)
}
