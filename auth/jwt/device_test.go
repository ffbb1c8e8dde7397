package jwt

import (
	"net/http"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

func TestDeviceLogin(t *testing.T) {
	t.Parallel()
	const back = "https://app.example/callback"
	idp := testidp.New(t)
	idp.UserInfo = map[string]any{"sub": "alice", "groups": []string{"ops"}}
	m := mount(t, idp, &conclavev1.JWTConfig{OidcDiscoveryUrl: idp.URL, OidcClientId: idp.Client, OidcClientSecret: idp.Secret, DefaultRole: "app"})
	role(t, m, &conclavev1.JWTRole{CallbackMode: new("device"), BoundSubject: "alice", GroupsClaim: "groups", MaxAge: 3600})
	start := func() *conclavev1.OIDCAuthURLResponse {
		return enginetest.Call[*conclavev1.OIDCAuthURLResponse](t, m, engine.Write, "oidc/auth_url", &conclavev1.OIDCAuthURLRequest{RedirectUri: back, ClientNonce: "n"})
	}
	visited := func(failure string) (state string) {
		started := start()
		r, err := http.Get(started.AuthUrl + "&error=" + failure)
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Body.Close()
		return started.GetState()
	}
	fails := func(state, nonce, want string) {
		t.Helper()
		_, err := m.Login("oidc/poll", &conclavev1.OIDCPollRequest{State: state, ClientNonce: nonce})
		if pending := want == "authorization_pending" || want == "slow_down"; err == nil || !strings.Contains(err.Error(), want) || pending != (fault.From(err).Code == fault.LoginPending) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	fails(start().GetState(), "n", "authorization_pending")
	for code, want := range map[string]string{
		"slow_down": "slow_down", "access_denied": "was denied", "expired_token": "has expired", "unauthorized_client": "device grant", "other": "try again",
	} {
		fails(visited(code), "n", want)
	}

	state := visited("")
	fails(state, "another", "another client")
	fails(state[4:], "n", "not started here")
	m.Now = func() time.Time { return time.Now().Add(loginTime) }
	fails(state, "n", "took longer")
	m.Now = time.Now
	if _, err := m.Login("oidc/callback", &conclavev1.OIDCCallbackRequest{State: state, Code: "x", ClientNonce: "n"}); err == nil || err.Error() != errVisit.Error() {
		t.Errorf("a device's state at the callback: %v", err)
	}
	if l, err := m.Login("oidc/poll", &conclavev1.OIDCPollRequest{State: state, ClientNonce: "n"}); err != nil || l.Alias != "alice" || len(l.Groups) != 1 {
		t.Fatalf("%+v, %v", l, err)
	}
	fails(state, "n", "already used")

	for want, person := range map[string]map[string]any{
		"sub": {"sub": "eve"}, "another login": {"sub": "alice", "aud": "other"}, "max_age": {"sub": "alice", "auth_time": 1},
	} {
		idp.Person = person
		fails(visited(""), "n", want)
	}

	state = visited("")
	role(t, m, &conclavev1.JWTRole{AllowedRedirectUris: []string{back}})
	fails(state, "n", "callback_mode changed")
	fails(browse(t, start().AuthUrl).Get("state"), "n", "not started here")
}

func TestDeviceRolesAreChecked(t *testing.T) {
	t.Parallel()
	for want, r := range map[string]*conclavev1.JWTRole{
		"must be":        {CallbackMode: new("direct")},
		"role_type=oidc": {CallbackMode: new("device"), RoleType: "jwt", BoundSubject: "x"},
	} {
		r.UserClaim = "sub"
		if _, err := new(method).writeRole(t.Context(), &engine.Call{Tx: new(enginetest.State).Begin(), Path: "app"}, r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
