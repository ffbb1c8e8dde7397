package coretest

import (
	"io"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/dotenv"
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
	overHTTP := app.Request(engine.Read, "secret/data/web/orders/prod/config", new(conclavev1.GetRequest))
	overHTTP.Edge = "http"
	if out, err := s.Do(overHTTP); err != nil || dotenv.Fields(out.(*conclavev1.GetResponse).Value.GetObject())["KEY"] == "" {
		s.Errorf("a Vault client does not get %s: %v", path, err)
	}
	app.checkPushed(path)
	app.Succeeds(engine.Write, "sys/readers/"+path, nil)
	app.Succeeds(engine.Delete, "sys/readers/"+path, nil)
}

// checkPushed verifies that a subscription to the variables starts with the target. The target has
// a tag only if the subscription has found its record.
func (s *Stage) checkPushed(target string) {
	var last core.Update
	in := &conclavev1.SubscribeRequest{Secrets: []*conclavev1.SubscribedSecret{{Path: "secret/web/orders/prod/config"}}}
	err := s.Core.Subscribe(s.Context(), s.Request(engine.Read, "", nil), in, func(updates core.Updates) error {
		last = updates.Secrets[len(updates.Secrets)-1]
		return io.EOF
	})
	if last.GetPath() != target || last.Data == nil || last.Tag == nil {
		s.Errorf("a subscription lacks %s: %v, %v", target, last.Err, err)
	}
}
