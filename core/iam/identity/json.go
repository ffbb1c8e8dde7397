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
	identitiesShape = engine.Shape{Response: identitiesSchema, Encode: encodeList}
)

// writeInVault turns an empty response into 204, by which Vault's clients recognize that a group or
// an identical alias already existed.
var writeInVault = engine.Vault{Missing: engine.BadRequest, Status: func(response proto.Message) int {
	if proto.Size(response) == 0 {
		return http.StatusNoContent
	}
	return http.StatusOK
}}
