package scenarios_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// idTokenStage has the role "app" with the key "k", and a caller who can use it.
type idTokenStage struct {
	*coretest.Stage
	caller coretest.Stage
	entity string
}

func newIDTokenStage(t *testing.T) *idTokenStage {
	t.Parallel()
	s := &idTokenStage{Stage: coretest.New(t, coretest.Options{Methods: []engine.Engine{coretest.Directory("directory", false)}}).Unseal()}
	s.configure()
	s.write("sys/auth/directory", `{"type": "directory"}`)
	s.write("sys/policies/acl/all", `{"policy": "path \"*\" { capabilities = [\"read\"] }"}`)
	login := s.Must(engine.Write, "auth/directory/login", &conclavev1.LoginRequest{Input: []byte(`{"name": "ann"}`)}).(*conclavev1.LoginResponse)
	s.caller, s.entity = *s.Stage, "identity/entity/id/"+login.EntityId
	s.caller.Operator, s.caller.Bearer = nil, login.Token
	s.write(s.entity, `{"name": "ann", "policies": "all"}`)
	return s
}

func (s *idTokenStage) configure() {
	s.write("identity/oidc/config", `{"issuer": "https://conclave.example"}`)
	s.write("identity/oidc/key/k", `{"algorithm": "ES256", "allowed_client_ids": "app", "rotation_period": "5m", "verification_ttl": "20m"}`)
	s.write("identity/oidc/role/app", `{"key": "k", "client_id": "app"}`)
}

func (s *idTokenStage) write(path, input string) map[string]any {
	s.Helper()
	return s.JSON(engine.Write, path, input)
}

func (s *idTokenStage) token() string {
	return s.caller.JSON(engine.Read, "identity/oidc/token/app", "")["token"].(string)
}

func (s *idTokenStage) status(token, want string) {
	s.Helper()
	if got := fmt.Sprint(s.write("identity/oidc/introspect", `{"client_id": "app", "token": "`+token+`"}`)); !strings.Contains(got, want) {
		s.Errorf("the status is %s, want %s", got, want)
	}
}

func (s *idTokenStage) keys() (set jose.JSONWebKeySet) {
	body := s.Must(engine.Read, "identity/oidc/.well-known/keys", new(conclavev1.RawRequest)).(*conclavev1.RawResponse).Body
	if err := json.Unmarshal(body, &set); err != nil || strings.Contains(string(body), `"d":`) {
		s.Fatal("the key set is invalid or has a private key", err)
	}
	return set
}

func (s *idTokenStage) claims(token string, keys jose.JSONWebKeySet) (claims map[string]any) {
	s.Helper()
	parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{jose.ES256})
	if err == nil {
		err = parsed.Claims(keys, &claims)
	}
	if err != nil {
		s.Fatal(err)
	}
	return claims
}

func fails(s *coretest.Stage, verb engine.Verb, path, input, want string) {
	s.Helper()
	_, err := s.Do(s.Request(verb, "identity/oidc/"+path, &conclavev1.CallRequest{Input: []byte(input)}))
	if err == nil || !strings.Contains(err.Error(), want) {
		s.Errorf("%s %s: %v, want an error with %q", path, input, err, want)
	}
}

func template(text string) string { return fmt.Sprintf(`{"template": %q}`, text) }

func TestMetadataStaysAValue(t *testing.T) {
	s := newIDTokenStage(t)
	const team = `a", "sub": "x {{identity.entity.id}}`
	s.write(s.entity, fmt.Sprintf(`{"metadata": {"team": %q}}`, team))
	s.write("identity/oidc/role/app", template(`{"nbf": {{time.now.minus.1m}}, "of": {"team": {{identity.entity.metadata.team}},
		"groups": {{identity.entity.groups.names}}, "none": {{identity.entity.aliases.x.metadata}}, "name":{{identity.entity.name}}}}`))
	c := s.claims(s.token(), s.keys())
	if fmt.Sprint(c["of"]) != "map[groups:[] name:ann none:map[] team:"+team+"]" || !strings.HasSuffix(s.entity, c["sub"].(string)) ||
		c["exp"].(float64)-c["nbf"].(float64) != 16*60 {
		t.Errorf("the claims are %v", c)
	}
}

func TestInvalidSettings(t *testing.T) {
	s := newIDTokenStage(t)
	for c := range slices.Chunk([]string{
		"role/app", template(`{"sub": "plugin-identity:root:sync:a"}`), "cannot set",
		"role/app", template(`{"\u0049SS": "x"}`), "cannot set",
		"role/app", template(`{ {{identity.entity.name}}: "x"}`), "unquoted placeholders",
		"role/app", template(`{"a": "{{identity.entity.name}}"}`), "unquoted placeholders",
		"role/app", template(`{"a": {{identity.entity.typo}} }`), "unknown template",
		"role/app", `{"key": "../plugins/key"}`, "name of a signing key",
		"role/app", `{"ttl": "21m"}`, "cannot exceed",
		"key/k", `{"verification_ttl": "10m"}`, "ttl of the role app",
		"key/k", `{"algorithm": "HS256"}`, "algorithm must",
		"config", `{"issuer": "https://conclave.example/v1/other"}`, "only a scheme",
	}, 3) {
		fails(s.Stage, engine.Write, c[0], c[1], c[2])
	}
	fails(s.Stage, engine.Delete, "key/k", "", "the role app uses")
	fails(s.Stage, engine.Read, "token/app", "", "no entity")
	s.write("identity/oidc/role/app", `{"client_id": "other"}`)
	fails(&s.caller, engine.Read, "token/app", "", "allowed_client_ids")
}

func TestIntrospection(t *testing.T) {
	s := newIDTokenStage(t)
	token := s.token()
	s.status(token, "active:true")
	s.write(s.entity, `{"disabled": true}`)
	s.status(token, "disabled")
	s.write(s.entity, `{"disabled": false}`)
	s.Node.Clock = s.Node.Clock.Add(15 * time.Minute)
	s.status(token, "expired")

	root, _ := state.From(s.Node.FSM.State())
	federated, err := idtoken.FederationToken(root, s.Node.Clock, "sync:a", "app")
	if err != nil {
		t.Fatal(err)
	}
	s.status(federated, "not signed by a published key")

	token = s.token()
	s.write("sys/namespaces/team", "")
	s.Namespace, s.caller.Namespace = "team", "team"
	s.configure()
	s.status(token, "not signed by a published key")
	fails(&s.caller, engine.Read, "token/app", "", "no entity in this namespace")
}

func TestScheduledRotation(t *testing.T) {
	s := newIDTokenStage(t)
	before, cached := s.token(), s.keys()
	s.Node.Clock = s.Node.Clock.Add(5 * time.Minute)
	stop := s.RunJobs("signing-keys")
	testwait.Eventually(t, func() error {
		if n := len(s.keys().Keys); n != 3 {
			return fmt.Errorf("%d keys are published", n)
		}
		return nil
	})
	stop()
	s.status(before, "active:true")
	s.claims(s.token(), cached)
	if s.Node.Clock = s.Node.Clock.Add(20 * time.Minute); len(s.keys().Keys) != 2 {
		t.Error("the retired key outlasts verification_ttl")
	}
	leaked := s.keys()
	s.write("identity/oidc/key/k/rotate", `{"verification_ttl": 0}`)
	for _, key := range s.keys().Keys {
		if len(leaked.Key(key.KeyID)) > 0 {
			t.Error("a key survives verification_ttl=0")
		}
	}
}

func TestTokensOfARole(t *testing.T) {
	s := newIDTokenStage(t)
	const path = "identity/oidc/issue/app"
	fails(&s.caller, engine.Write, "issue/app", "", "allows read, not update")
	s.write("sys/policies/acl/all", `{"policy": "path \"*\" { capabilities = [\"read\", \"update\"] }"}`)
	s.write("identity/oidc/role/app", template(`{"nbf": {{time.now}}}`))
	token := s.caller.JSON(engine.Write, path, "")["token"].(string)
	if c := s.claims(token, s.keys()); c["sub"] != "role:app" || c["nbf"] != c["iat"] || !strings.HasSuffix(s.entity, c["act"].(map[string]any)["entity_id"].(string)) {
		t.Errorf("the claims are %v", c)
	}
	s.status(token, "active:true")
	s.status(s.write(path, "")["token"].(string), "active:true") // a certificate without an entity

	for _, text := range []string{`{"name": {{identity.entity.name}}}`, `{"act": 1}`} {
		s.write("identity/oidc/role/app", template(text))
		fails(s.Stage, engine.Write, "issue/app", "", "its template")
		s.status(s.token(), "active:true")
	}
	s.write(s.entity, `{"policies": "default"}`)
	s.status(token, "no longer has access")
	s.write("auth/token/revoke", `{"token": "`+s.caller.Bearer+`"}`)
	s.status(token, "revoked")

	s.write("sys/policies/acl/inner", `{"policy": "path \"team/`+path+`\" { capabilities = [\"update\"] }"}`)
	s.caller.Bearer = s.Must(engine.Write, "auth/directory/login", &conclavev1.LoginRequest{Input: []byte(`{"name": "bob", "policies": ["inner"]}`)}).(*conclavev1.LoginResponse).Token
	s.write("sys/namespaces/team", "")
	s.Namespace, s.caller.Namespace = "team", "team"
	s.configure()
	s.status(s.caller.JSON(engine.Write, path, "")["token"].(string), "active:true")
	s.write("identity/oidc/config", `{"issuer": ""}`)
	fails(s.Stage, engine.Write, "issue/app", "", "no issuer")
}

func TestSharedAudience(t *testing.T) {
	s := newIDTokenStage(t)
	for want, audience := range []string{"other", "app"} {
		s.write("identity/oidc/role/other", `{"key": "k", "client_id": "`+audience+`"}`)
		root, _ := state.From(s.Node.FSM.State())
		if trust, err := idtoken.TrustOf(root, "app"); err != nil || len(trust.Warnings) != want {
			t.Errorf("beside the audience %s: %v, %v", audience, trust, err)
		}
	}
}
