package sys

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

var reloadSchema = schema.Is(schema.Fields(
	schema.String("plugin", "The plugin to reload. It has no effect."),
	schema.Strings("mounts", "The mounts to reload. It has no effect."),
	schema.String("scope", "Where to reload. It has no effect."),
))

// reloadNothing is for clients that reload a mount so that its settings take effect, as Terraform
// does after it sets the size of the transit cache. Here settings take effect with their write.
func reloadNothing(context.Context, *engine.Call, *conclavev1.Json) (*conclavev1.Nothing, error) {
	return new(conclavev1.Nothing), nil
}
