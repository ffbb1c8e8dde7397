package engine_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func servers(validated *int) (*engine.Collection[*conclavev1.DatabaseConfig], engine.Engine) {
	c := &engine.Collection[*conclavev1.DatabaseConfig]{
		Pattern: "servers/{server}", Kind: "server", Independent: []protoreflect.Name{"allowed_roles", "password"},
		Validate: func(_ context.Context, _ *engine.Call, _, _ *conclavev1.DatabaseConfig) error {
			*validated++
			return nil
		},
	}
	return c, engine.Engine{Type: "x", Summary: "x", Routes: engine.Settings(impact.Neutral, c.Routes().All()), Records: engine.Declare(engine.RestoreWithMount, "servers/*")}
}

func TestCollectionConforms(t *testing.T) {
	t.Parallel()
	_, e := servers(new(int))
	e.Credentials = engine.NoCredentials("it stores only settings")
	enginetest.Run(t, e)
}

func TestCollectionProtectsCredentials(t *testing.T) {
	t.Parallel()
	for input, rejected := range map[string]bool{
		`{"connection_url": "postgres://other"}`:                    true,
		`{"connection_url": ""}`:                                    true,
		`{"username": "other"}`:                                     true,
		`{"verify_connection": false}`:                              true,
		`{"connection_url": "postgres://other", "password": "new"}`: false,
		`{"connection_url": "postgres://other", "password": ""}`:    false,
		`{"username": "app"}`:                                       false,
		`{"allowed_roles": ["a"]}`:                                  false,
		`{"password": "new"}`:                                       false,
	} {
		validated := 0
		c, e := servers(&validated)
		m, route := enginetest.New(e), c.Routes().Write
		enginetest.Call[*conclavev1.Nothing](t, m, engine.Write, "servers/a", &conclavev1.DatabaseConfig{ConnectionUrl: "postgres://db", Username: "app", Password: "old"})
		in, err := route.Decode([]byte(input))
		if err != nil {
			t.Fatal(err)
		}
		_, err = m.Call(engine.Write, "servers/a", in)
		if rejected != (fault.Is(err, fault.Invalid) && strings.Contains(err.Error(), "password")) || !rejected && err != nil {
			t.Errorf("%s: %v", input, err)
		}
		if rejected && validated != 1 {
			t.Errorf("%s reached Validate, which may connect with the stored password", input)
		}
	}
}

func TestCollectionReadCanBeWrittenBack(t *testing.T) {
	t.Parallel()
	c, e := servers(new(int))
	m, route := enginetest.New(e), c.Routes().Write
	enginetest.Call[*conclavev1.Nothing](t, m, engine.Write, "servers/a", &conclavev1.DatabaseConfig{Username: "app", Password: "s3cret"})
	text, err := engine.Encode(enginetest.Call[*conclavev1.DatabaseConfig](t, m, engine.Read, "servers/a", new(conclavev1.Nothing)))
	if err != nil || strings.Contains(string(text), `"password"`) || !strings.Contains(string(text), `"username":"app"`) {
		t.Fatalf("a read shows %s, %v", text, err)
	}
	in, err := route.Decode(text)
	if err != nil {
		t.Fatal(err)
	}
	enginetest.Call[*conclavev1.Nothing](t, m, engine.Write, "servers/a", in)
	if stored, err := c.Get(m.State.Begin(), "a"); err != nil || stored.Password != "s3cret" {
		t.Errorf("writing a read back has changed the password (error: %v)", err)
	}
	if names := enginetest.Call[*conclavev1.NameList](t, m, engine.List, "servers", new(conclavev1.NamesRequest)).Keys; len(names) != 1 || names[0] != "a" {
		t.Errorf("the list is %q", names)
	}
	enginetest.Call[*conclavev1.Nothing](t, m, engine.Delete, "servers/a", new(conclavev1.Nothing))
	if _, err := m.Call(engine.Read, "servers/a", new(conclavev1.Nothing)); !fault.Is(err, fault.NotFound) {
		t.Errorf("a read after the deletion: %v", err)
	}
}

func TestItemNames(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"billing": true, "Billing": true, "dev-role_1.x": true, "_x": true, "a": true, "": false, "-a": false, "a.": false, "a/b": false, "a b": false, "a\n": false, "é": false,
	} {
		if got := engine.CheckItemName(name) == nil; got != want {
			t.Errorf("%q is a name: %t", name, got)
		}
	}
}
