package server_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/server"
)

// mountAll returns a cluster with every engine and auth method, and their routes by verb and path.
// The test can change these routes.
func mountAll(t *testing.T) (*coretest.Stage, map[[2]string]*engine.Route) {
	o := coretest.Options{Engines: slices.Clone(server.Engines), Methods: slices.Clone(server.Methods)}
	mounts := map[string]*engine.Engine{}
	for prefix, all := range map[string][]engine.Engine{"": o.Engines, "auth/": o.Methods} {
		for i := range all {
			all[i].Routes = slices.Clone(all[i].Routes)
			mounts[prefix+all[i].Type] = &all[i]
		}
	}
	s := coretest.New(t, o).Unseal()
	for at, e := range mounts {
		if !strings.HasPrefix(at, "auth/") {
			at = "mounts/" + at
		}
		s.Write("sys/"+at, `{"type": %q}`, cmp.Or(map[string]string{"kv": "kv-v2"}[e.Type], e.Type))
	}
	for kind, e := range s.Services.Mounts.Methods { // core serves copies of them
		mounts["auth/"+kind] = e
	}
	maps.Insert(mounts, s.Core.BuiltIn())
	routes := map[[2]string]*engine.Route{}
	for at, e := range mounts {
		for i, r := range e.Routes {
			routes[[2]string{string(r.Verb), path.Join(at, coretest.Fill(r.Pattern, "x"))}] = &e.Routes[i]
		}
	}
	return s, routes
}

// All anonymous callers shared the stored response of an idempotency key. Each handler is replaced
// by one that always succeeds with a new response.
func TestAnonymousRoutesKeepCallersApart(t *testing.T) {
	t.Parallel()
	s, routes := mountAll(t)
	ca := testca.New(t, "clients")
	own, other := ca.SPIFFE("spiffe://test/billing").Certificate, ca.SPIFFE("spiffe://test/web").Certificate
	replayed := 0
	for name, route := range routes {
		if !route.Anonymous {
			continue
		}
		stores := route.Verb.Changes() && !route.ReadOnly
		route.Account, route.FindAccount = nil, nil
		route.Handle = func(_ context.Context, call *engine.Call, _ proto.Message) (proto.Message, error) {
			if stores {
				state.Whole(call.Tx).Put("core/answers/probe", new(engine.Record))
			}
			return &conclavev1.RawResponse{Body: []byte(state.NewID())}, nil
		}
		key := state.NewID()
		send := func(change func(*core.Request)) string {
			r := s.Request(route.Verb, name[1], route.Input())
			r.Certificate, r.IdempotencyKey = own, key
			change(r)
			out, err := s.Do(r)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return string(out.(*conclavev1.RawResponse).Body)
		}
		callers := map[string]func(*core.Request){
			"a certificate":       func(*core.Request) {},
			"another certificate": func(r *core.Request) { r.Certificate = other },
			"no certificate":      func(r *core.Request) { r.Certificate = nil },
			"a token":             func(r *core.Request) { r.Token = "other" },
			"a passcode":          func(r *core.Request) { r.MFA = []string{"app:1"} },
			"another input":       func(r *core.Request) { r.Ops[0].Input.ProtoReflect().SetUnknown([]byte{0xf8, 0x7f, 1}) },
		}
		owners := map[string]string{}
		for caller, change := range callers {
			response := send(change)
			if owner := owners[response]; owner != "" {
				t.Errorf("%s: the caller with %s got the response of the caller with %s", name, caller, owner)
			}
			owners[response] = caller
		}
		if !stores {
			continue
		}
		replayed++
		for caller, change := range callers {
			if owners[send(change)] != caller {
				t.Errorf("%s: the retry with %s did not get its first response", name, caller)
			}
		}
	}
	if replayed < 25 {
		t.Errorf("only %d routes store a response", replayed)
	}
}

// An AppRole without a SecretID is authenticated by its address.
func TestRetriedLoginNeedsAnAllowedAddress(t *testing.T) {
	t.Parallel()
	s, _ := mountAll(t)
	s.Write("auth/approle/role/app", `{"bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8"}`)
	input := fmt.Appendf(nil, `{"role_id": %q}`, s.JSON(engine.Read, "auth/approle/role/app/role-id", "")["role_id"])
	login := func(remote string) (proto.Message, error) {
		r := s.Request(engine.Write, "auth/approle/login", &conclavev1.LoginRequest{Input: input})
		r.Remote, r.IdempotencyKey = remote, "key"
		return s.Do(r)
	}
	first, err := login("10.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := login("192.0.2.1:1"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("from another network: %v", err)
	}
	if again, err := login("10.0.0.2:1"); err != nil || !proto.Equal(first, again) {
		t.Errorf("a retry from the same network got another response: %v", err)
	}
}

// Most routes decoded their input before they counted it.
func TestEveryRouteLimitsItsInput(t *testing.T) {
	t.Parallel()
	s, routes := mountAll(t)
	deep := `{"a":` + strings.Repeat("[", 65) + strings.Repeat("]", 65) + "}"
	for name, route := range routes {
		s.Rejects(route.Verb, name[1], deep, "the limit is 64 levels")
		if route.Anonymous || route.Open {
			limit := 1000
			switch route.Input().(type) {
			case *conclavev1.ConfirmInstanceRequest, *conclavev1.ReportServerRequest, *conclavev1.CheckInRequest:
				limit = 5000
			}
			s.Rejects(route.Verb, name[1], "{"+strings.Repeat(`"a":1,`, limit)+`"a":1}`, fmt.Sprint("too many fields; the limit is ", limit))
		}
	}
}
