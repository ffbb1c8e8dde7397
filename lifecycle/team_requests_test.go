package lifecycle_test

import (
	"fmt"
	"path"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

const requests = "sys/teams/web/requests"

// request returns the path that approves the request.
func (c teamCaller) request(role string, ttl time.Duration) string {
	c.Helper()
	return c.write(requests, requestFor(role, ttl)).(*conclavev1.ApprovalRequest).Path + "/apply"
}

func requestFor(role string, ttl time.Duration) string {
	return fmt.Sprintf(`{"role": %q, "environment": "prod", "ttl_seconds": %d, "reason": "INC-7"}`, role, ttl/time.Second)
}

func TestRequestedRoleStartsWithItsApproval(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev"}`)
	lead.write(add, `{"member": "bob", "role": "developer", "environments": "dev,staging,prod"}`)
	ann, bob, nonMember := operator.login(`{"name": "ann"}`), operator.login(`{"name": "bob"}`), operator.login(`{"name": "eve"}`)
	nonMember.rejects(requests, requestFor("viewer", time.Hour), "only a current member")
	nonMember.rejects("sys/teams/none/requests", requestFor("viewer", time.Hour), "only a current member")
	bob.rejects(requests, requestFor("viewer", time.Hour), "would add nothing")
	ann.rejects(requests, requestFor("admin", time.Hour), "viewer")
	ann.rejects(requests, requestFor("viewer", 25*time.Hour), "at most 24h")
	ann.rejects(requests, `{"role": "viewer", "environment": "prod", "ttl_seconds": 60, "reason": " "}`, "reason")

	at := ann.request("viewer", 2*time.Hour)
	ann.reads("dev")
	ann.rejects(at, "", "their own")
	bob.rejects(at, "", "no such")
	lead.rejects("sys/approvals/"+path.Base(path.Dir(at))+"/approve", "", "in the console")
	operator.Node.Clock = operator.Node.Clock.Add(time.Hour)
	operator.login(`{"name": "lead"}`).write(at, "")
	operator.login(`{"name": "lead"}`).rejects(at, "", "already approved")
	operator.Node.Clock = operator.Node.Clock.Add(119 * time.Minute)
	operator.login(`{"name": "ann"}`).reads("dev", "prod")
	operator.Node.Clock = operator.Node.Clock.Add(2 * time.Minute)
	operator.login(`{"name": "ann"}`).reads("dev")
}

func TestRequestNeverShortensOrRevivesARole(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "ann", "role": "developer", "environments": "dev"}`)
	ann := operator.login(`{"name": "ann"}`)
	early, late := ann.request("developer", 2*time.Hour), ann.request("viewer", time.Hour)
	lead.write(addLimited, `{"member": "ann", "role": "viewer", "environments": "prod", "ttl_seconds": 1209600}`)
	ann.rejects(requests, requestFor("developer", 2*time.Hour), "would replace that")
	lead.rejects(early, "", "would replace that")

	lead.write(remove, `{"member": "ann"}`)
	lead.write(add, `{"member": "ann", "role": "developer", "environments": "dev"}`)
	lead.rejects(late, "", "no such")
	ann.reads("dev")

	// An admin whose role has ended cannot approve, and neither can the requester as an admin.
	at := ann.request("viewer", time.Hour)
	operator.write(add, `{"member": "bob", "role": "admin", "environments": "prod"}`)
	operator.write(add, `{"member": "lead", "role": "developer", "environments": "prod"}`)
	lead.rejects(at, "", "no such")
	operator.write(add, `{"member": "ann", "role": "admin", "environments": "prod"}`)
	ann.rejects(at, "", "their own")
}
