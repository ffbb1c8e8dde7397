package coretest

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// CheckReferenceTo refers to static credentials named web.prod.NAME, and makes the requests of
// "conclave run" with only the app's generated policy.
func (s *Stage) CheckReferenceTo(path, field string) {
	s.Helper()
	s.JSON(engine.Write, "sys/services/web/orders", `{}`)
	s.Must(engine.Write, "sys/variables/web/orders/prod", &conclavev1.ChangeVariablesRequest{
		Grant: true, Set: []*conclavev1.VariableValue{{Name: "KEY", Reference: true, Value: "${" + path + "#" + field + "}"}},
	})
	app, token := *s, s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"app.web.orders.prod"}})
	app.Operator, app.Bearer = nil, token.(*conclavev1.LoginResponse).Token
	app.Succeeds(engine.Read, "sys/internal/ui/mounts/"+path, nil)
	if value, _ := app.Succeeds(engine.Read, path, nil)[field].(string); value == "" {
		s.Errorf("%s has no %s", path, field)
	}
	app.Succeeds(engine.Write, "sys/readers/"+path, nil)
	app.Succeeds(engine.Delete, "sys/readers/"+path, nil)
}
