//go:build linux

package export_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/totp"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/export"
)

func TestEveryKindHasARule(t *testing.T) {
	t.Parallel()
	for _, problem := range server.NewExporter().Undeclared() {
		t.Errorf("%q: declare in server/export/rules.go whether an export includes it", problem)
	}
	grown := totp.Engine()
	grown.Records = append(grown.Records, engine.Declare(engine.RestoreNever, "planted/*")...)
	if !slices.Contains(export.New([]engine.Engine{grown}, nil).Undeclared(), "totp has no rule for planted/*") {
		t.Error("the test would not notice a new kind of record")
	}
}
