package identity

import (
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// Vault's form of what is said of entities and groups, where it is not that of the messages.
var (
	aliasShape = engine.Changed(func(fields map[string]any) { fields["local"] = false }, aliasSchema)
	groupShape = engine.Changed(func(fields map[string]any) {
		if fields["alias"] == nil {
			fields["alias"] = struct{}{}
		}
	}, schema.Unchanged)
	identitiesShape = engine.Changed(func(fields map[string]any) {
		engine.OnePage(fields)
		info, _ := fields["key_info"].(map[string]any)
		for key, about := range info {
			info[key] = keyInfo(about.(map[string]any))
		}
	}, identitiesSchema)
)

// writeInVault turns an empty response into 204, by which Vault's clients recognize that a group or
// an identical alias already existed.
var writeInVault = engine.Vault{Missing: engine.BadRequest, Status: func(response proto.Message) int {
	if proto.Size(response) == 0 {
		return http.StatusNoContent
	}
	return http.StatusOK
}}

// keyInfo is what a list tells of an alias, a group or an entity.
func keyInfo(about map[string]any) map[string]any {
	if alias, ok := about["alias"].(map[string]any); ok {
		for _, name := range []string{"id", "metadata", "creation_time", "last_update_time"} {
			delete(alias, name)
		}
		alias["local"] = false
		return alias
	}
	if size, ok := about["size"].(map[string]any); ok {
		size["name"] = about["name"]
		return size
	}
	return about
}
