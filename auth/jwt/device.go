package jwt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The device flow of RFC 8628. Each poll of the client is one request to the provider, so no node
// waits or stores anything. The polling loop of x/oauth2 cannot do that.
const (
	deviceGrant         = "urn:ietf:params:oauth:grant-type:device_code"
	defaultPollInterval = 5 // seconds
)

func usesDevice(role *conclavev1.JWTRole) bool { return role.GetCallbackMode() == "device" }

type deviceAuthorization struct {
	DeviceCode  string      `json:"device_code"`
	UserCode    string      `json:"user_code"`
	URI         string      `json:"verification_uri"`
	URIWithCode string      `json:"verification_uri_complete"`
	DraftURI    string      `json:"verification_url"` // Google's name
	Interval    json.Number `json:"interval"`
}

// forDevice prefers client credentials in the form, where some device endpoints require the ID.
func (p provider) forDevice() *provider {
	if slices.Contains(p.AuthMethods, "client_secret_post") {
		p.AuthMethods = []string{"client_secret_post"}
	}
	return &p
}

func (v *visit) startDevice(ctx context.Context, call *engine.Call, p *provider, config *conclavev1.JWTConfig, role *conclavev1.JWTRole, key []byte) (*conclavev1.OIDCAuthURLResponse, error) {
	if p.Device == "" {
		return nil, fault.New(fault.Precondition, "the identity provider publishes no device_authorization_endpoint; enable its device flow, or use a role with callback_mode=client")
	}
	d, err := engine.Ask(ctx, call, "device authorization", func(ctx context.Context) (*deviceAuthorization, error) {
		d := new(deviceAuthorization)
		return d, deviceError(p.forDevice().post(ctx, config, p.Device, roleParameters(role), d))
	})
	if err != nil {
		return nil, err
	}
	page := cmp.Or(d.URIWithCode, d.URI, d.DraftURI)
	if d.DeviceCode == "" || d.UserCode == "" || page == "" {
		return nil, fault.New(fault.Precondition, "the identity provider's response lacks device_code, user_code or verification_uri; check that it supports RFC 8628")
	}
	interval, err := strconv.Atoi(d.Interval.String())
	if err != nil || interval < 1 {
		interval = defaultPollInterval
	}
	v.DeviceCode = d.DeviceCode
	state, err := v.seal(key)
	return &conclavev1.OIDCAuthURLResponse{AuthUrl: page, State: &state, UserCode: &d.UserCode, PollInterval: new(strconv.Itoa(interval))}, err
}

func (m *method) poll(ctx context.Context, call *engine.Call, in *conclavev1.OIDCPollRequest) (*conclavev1.JWTEmpty, error) {
	v, _, err := resume(call, in.State, in.ClientNonce)
	if err != nil {
		return nil, err
	}
	if v.DeviceCode == "" {
		return nil, errVisit
	}
	return m.complete(ctx, call, v, "", func(ctx context.Context, p *provider, config *conclavev1.JWTConfig) (*tokens, error) {
		t, err := p.forDevice().exchange(ctx, config, url.Values{"grant_type": {deviceGrant}, "device_code": {v.DeviceCode}})
		return t, deviceError(err)
	})
}

// deviceError repeats only standard error codes, because the caller is anonymous.
func deviceError(err error) error {
	if err == nil {
		return nil
	}
	switch code, _ := errors.AsType[oauthError](err); code {
	case "authorization_pending", "slow_down": // OpenBao's clients compare the message
		return fault.New(fault.Invalid, "%s", code).WithCode(fault.LoginPending, "status", string(code))
	case "access_denied":
		return fault.New(fault.Unauthenticated, "the login was denied at the identity provider")
	case "expired_token", "invalid_grant":
		return fault.New(fault.Unauthenticated, "the code has expired or was already used; log in again")
	case "invalid_client", "unauthorized_client", "unsupported_grant_type", "invalid_request", "invalid_scope":
		return fault.New(fault.Precondition, "the identity provider responded with %s; check that it allows this client the device grant and the role's oidc_scopes, and check oidc_client_secret", code)
	}
	if errors.Is(err, errNoIDToken) {
		return fault.New(fault.Precondition, "%s; check that its device flow supports the scope openid", errNoIDToken)
	}
	return fault.Wrap(err, fault.Unavailable, "the request to the identity provider failed; try again later")
}
