package backup

import "github.com/conclave-secrets/conclave/engine/schema"

func scheduleInput(t schema.Type) schema.Type {
	return t.Require("interval_seconds", "keep").RequireOne("directory", "bucket")
}
