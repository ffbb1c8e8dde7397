package scenarios_test

import (
	"testing"
)

// A new mount has no requirements, so deleting or moving a mount left its path unprotected.
func TestVacatingAMountPathNeedsApproval(t *testing.T) {
	o := newOffice(t)
	const move = `{"from": "/secret/", "to": "moved"}`
	o.Rejects(remove, "sys/mounts/secret", "", "requires approval")
	o.Rejects(write, "sys/remount", move, "requires approval")
	ask(o.alice, write, "sys/remount", move).approvedBy(o.bob).unwrap()

	o.JSON(write, "sys/approval-requirements/moved", `{"approvers": ["carol"]}`)
	o.JSON(write, "sys/approval-requirements/moved/prod", `{"approvers": ["group:security"]}`)
	o.Rejects(remove, "sys/mounts/moved", "", "by 1 of carol and 1 of group:security;")
	r := ask(o.alice, remove, "sys/mounts/moved", "").approvedBy(o.bob)
	r.fails("needs further approval")
	r.approvedBy(o.carol).unwrap()

	o.JSON(write, "sys/mounts/moved", `{"type": "kv"}`)
	o.JSON(remove, "sys/mounts/moved", "")
}

func TestApprovedDeletionCoversOneMount(t *testing.T) {
	o := newOffice(t)
	r := ask(o.alice, remove, "sys/mounts/secret", "").approvedBy(o.bob)
	ask(o.alice, write, "sys/remount", `{"from": "secret", "to": "moved"}`).approvedBy(o.bob).unwrap()
	o.JSON(write, "sys/mounts/secret", `{"type": "kv"}`)
	r.fails("has changed since")
}

// Deleting a namespace deleted its protected mounts without approval.
func TestRequirementBlocksNamespaceDeletion(t *testing.T) {
	o := newOffice(t)
	o.JSON(write, "sys/namespaces/team", "{}")
	o.JSON(write, "team/sys/namespaces/prod", "{}")
	inside := *o.Stage
	inside.Namespace, o.alice.Namespace = "team/prod", "team/prod"
	dave := newUser(&inside, "dave")
	entity := dave.JSON(read, "auth/token/lookup-self", "")["entity_id"].(string)
	inside.JSON(write, "sys/mounts/apps", `{"type": "kv"}`)
	inside.JSON(write, "sys/approval-requirements/apps", `{"approvers": ["`+entity+`"]}`)

	const blocked = "prod has secrets that require approval"
	o.Rejects(remove, "team/sys/namespaces/prod", "", blocked)
	o.JSON(write, "sys/namespaces-lock/team", "")
	o.Rejects(remove, "sys/namespaces/team", `{"force": true}`, "team/"+blocked)
	o.JSON(write, "sys/namespaces-unlock/team", "")

	ask(o.alice, remove, "sys/mounts/apps", "").approvedBy(dave).unwrap()
	o.JSON(remove, "sys/namespaces/team", "")
}
