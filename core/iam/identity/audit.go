package identity

import (
	"cmp"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// auditEntity and auditGroup record both the ID and the name, because a request has only one of
// them. After is nil for a deletion.
func auditEntity(call *engine.Call, id string, before, after *peerv1.EntityRecord) {
	call.Audit("target_entity_id", id)
	call.Audit("target_entity_name", cmp.Or(after, before).Name)
	call.AuditChange("policies", before.Policies, after.GetPolicies())
	if after.GetDisabled() && !before.Disabled {
		for _, line := range Disabling(id, after) {
			call.Facts = append(call.Facts, engine.Fact{Name: withdrawal.Field, Value: line})
		}
	}
}

// Disabling returns the requests that disable an entity again after lost writes. They name its
// aliases, because an earlier state may lack the entity.
func Disabling(id string, e *peerv1.EntityRecord) (lines []string) {
	verb, path := string(engine.Write), "/identity/entity/id/"+id
	for _, a := range e.Aliases {
		lines = append(lines, withdrawal.Line(verb, path, "disabled", "true", "alias_mount_accessor", a.Accessor, "alias_name", a.Name))
	}
	if lines == nil {
		lines = []string{withdrawal.Line(verb, path, "disabled", "true")}
	}
	return lines
}

func auditGroup(call *engine.Call, id string, before, after *peerv1.GroupRecord) {
	call.Audit("group_id", id)
	call.Audit("group_name", cmp.Or(after, before).Name)
	call.AuditChange("policies", before.Policies, after.GetPolicies())
	call.AuditChange("member_groups", before.Groups, after.GetGroups())
	if !sameMembers(before, after) {
		call.AuditChange("members", storedMembers(before), storedMembers(after))
	}
}
