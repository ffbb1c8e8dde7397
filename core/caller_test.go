package core_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestEnginesKnowTheCaller(t *testing.T) {
	t.Parallel()
	var holder engine.Holder
	var rendered string
	who := engine.Handle(engine.Read, "who", "x", func(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
		holder = call.Holder()
		rendered, _ = call.Render("{{identity.caller.name}}.{{identity.entity.id}}", nil)
		return in, nil
	})
	s := coretest.New(t, coretest.Options{
		Engines: []engine.Engine{{Type: "x", Routes: engine.Settings(impact.Neutral, []engine.Route{who})}}, Methods: []engine.Engine{userpass.WeakEngine()},
	}).Unseal()
	s.JSON(engine.Write, "sys/mounts/x", `{"type":"x"}`)
	s.JSON(engine.Write, "sys/auth/userpass", `{"type":"userpass"}`)
	s.JSON(engine.Write, "sys/policies/acl/x", `{"policy":"path \"x/*\" { capabilities = [\"read\"] }"}`)
	password := randpass.New()
	s.JSON(engine.Write, "auth/userpass/users/ada", `{"token_policies":["x"],"password":"`+password+`"}`)
	if s.JSON(engine.Read, "x/who", ""); holder.Kind != "certificate" || holder.Alias != holder.Name || holder.FirstSerial == "" || rendered != "" {
		t.Errorf("an operator is %+v, and renders %q", holder, rendered)
	}
	login := s.Must(engine.Write, "auth/userpass/login/ada", &conclavev1.LoginRequest{Input: []byte(`{"password":"` + password + `"}`)}).(*conclavev1.LoginResponse)
	s.Operator, s.Bearer = nil, login.Token
	s.JSON(engine.Read, "x/who", "")
	if holder.ID != login.Accessor || holder.Entity != login.EntityId || holder.Origin == "" || rendered != "ada."+login.EntityId {
		t.Errorf("a user is %+v, and renders %q", holder, rendered)
	}
}

// Downloads of a CRL were counted as rejected requests, and used up their share of the log.
func TestAnonymousRequestsAreAuditedAsWhatTheyAre(t *testing.T) {
	t.Parallel()
	const each = 300
	route := engine.HandleRaw(engine.Read, "{what}", "x", engine.Raw{}, func(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
		switch call.Path {
		case "named":
			call.Identify("acme account", "web", "a1")
		case "rejected":
			return &conclavev1.RawResponse{Status: 400}, nil
		}
		return new(conclavev1.RawResponse), nil
	}).AsPublic()
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{{Type: "x", Routes: engine.Settings(impact.Neutral, []engine.Route{route})}}}).Unseal()
	s.JSON(engine.Write, "sys/mounts/x", `{"type":"x"}`)
	s.Operator = nil
	for _, what := range []string{"crl", "rejected", "named"} {
		for range each {
			s.Must(engine.Read, "x/"+what, new(conclavev1.RawRequest))
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Core.Run(ended); err != nil { // which writes the counts
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		got := map[string]int{}
		err := s.AuditLog.Recent(1<<22, func(r *audit.Record) {
			switch {
			case r.Path == "sys/fetches" || r.Path == "sys/refusals":
				n, _ := strconv.Atoi(r.Fields[0].Value)
				got[r.Path] += n
			case r.Kind == audit.Response:
				got[r.Path+r.Identity.Name]++
				if r.Path == "x/rejected" && (len(r.Fields) != 1 || r.Fields[0].Value != "400") {
					t.Errorf("the record of a rejected request has the fields %v", r.Fields)
				}
			}
		})
		if err != nil || got["x/crl"]+got["sys/fetches"] != each || got["x/rejected"]+got["sys/refusals"] != each || got["x/rejected"] < 100 || got["x/namedweb"] != each {
			return fmt.Errorf("the log has %v (error: %v)", got, err)
		}
		return nil
	})
}
