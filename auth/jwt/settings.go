package jwt

import (
	"net/url"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// algorithms are all that are ever accepted: those that need a private key to sign. With HMAC, a
// public key would do.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

func algorithmsOf(config *conclavev1.JWTConfig) []jose.SignatureAlgorithm {
	if len(config.JwtSupportedAlgs) == 0 {
		return algorithms
	}
	return slices.DeleteFunc(slices.Clone(algorithms), func(a jose.SignatureAlgorithm) bool {
		return !slices.Contains(config.JwtSupportedAlgs, string(a))
	})
}

func checkConfig(c *conclavev1.JWTConfig) error {
	ways := 0
	for _, given := range []bool{c.OidcDiscoveryUrl != "", c.JwksUrl != "", len(c.JwtValidationPubkeys) > 0} {
		if given {
			ways++
		}
	}
	if ways != 1 {
		return fault.New(fault.Invalid, "specify exactly one of oidc_discovery_url, jwks_url and jwt_validation_pubkeys")
	}
	if s := sourceOf(c); s.address() != "" {
		if err := s.terms.Check(s.address()); err != nil {
			return err
		}
	} else if _, err := publicKeys(c.JwtValidationPubkeys); err != nil {
		return err
	}
	for _, a := range c.JwtSupportedAlgs {
		if !slices.Contains(algorithms, jose.SignatureAlgorithm(a)) {
			return fault.New(fault.Invalid, "jwt_supported_algs may be RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512 and EdDSA")
		}
	}
	if c.OidcClientId != "" && c.OidcDiscoveryUrl == "" || c.OidcClientId == "" && c.OidcClientSecret != "" {
		return fault.New(fault.Invalid, "OIDC login requires oidc_discovery_url and oidc_client_id")
	}
	if c.HasClientSecret {
		return fault.New(fault.Invalid, "has_client_secret is read-only")
	}
	if c.DefaultRole != "" {
		return engine.CheckItemName(c.DefaultRole)
	}
	return nil
}

func sourceOf(c *conclavev1.JWTConfig) source {
	if c.OidcDiscoveryUrl != "" {
		return source{discovery: c.OidcDiscoveryUrl, terms: outbound.Terms{CA: c.OidcDiscoveryCaPem, Loopback: c.AllowLoopback, Signed: usesHTTP(c)}}
	}
	return source{jwks: c.JwksUrl, terms: outbound.Terms{CA: c.JwksCaPem, Loopback: c.AllowLoopback, Signed: usesHTTP(c)}}
}

// usesHTTP is false for an https:// provider, whose discovery document must not name http:// keys.
func usesHTTP(c *conclavev1.JWTConfig) bool {
	return c.GetAllowHttp() && strings.HasPrefix(strings.ToLower(c.OidcDiscoveryUrl+c.JwksUrl), "http://")
}

const httpRisk = "fetches signing keys without TLS, so anybody who can alter that traffic can log in; give it an https:// address"

// withAllowHTTP keeps allow_http for an unchanged address, because Vault's clients never send it.
func withAllowHTTP(call *engine.Call, in *conclavev1.JWTConfig) (*conclavev1.JWTConfig, error) {
	before, _, err := engine.Load(call.Tx, configPath, new(conclavev1.JWTConfig))
	if err != nil {
		return nil, err
	}
	if in = proto.CloneOf(in); in.AllowHttp == nil && sourceOf(in).address() == sourceOf(before).address() {
		in.AllowHttp = before.AllowHttp
	}
	if usesHTTP(in) {
		call.Warn("The auth method %s", httpRisk)
	}
	return in, nil
}

func suggest(tx engine.Tx) ([]engine.Suggestion, error) {
	c, _, err := engine.Load(tx, configPath, new(conclavev1.JWTConfig))
	if err != nil || !usesHTTP(c) {
		return nil, err
	}
	return []engine.Suggestion{{Path: "config", Detail: httpRisk}}, nil
}

// checkRole returns the role with its defaults.
func checkRole(in *conclavev1.JWTRole) (*conclavev1.JWTRole, error) {
	r := proto.CloneOf(in)
	if r.RoleType == "" {
		r.RoleType = "oidc"
	}
	if r.BoundClaimsType == "" {
		r.BoundClaimsType = "string"
	}
	switch {
	case r.RoleType != "jwt" && r.RoleType != "oidc":
		return nil, fault.New(fault.Invalid, `role_type must be "jwt" or "oidc"`)
	case r.BoundClaimsType != "string" && r.BoundClaimsType != "glob":
		return nil, fault.New(fault.Invalid, `bound_claims_type must be "string" or "glob"`)
	case r.UserClaim == "":
		return nil, fault.New(fault.Invalid, "user_claim must name the claim that uniquely identifies the user, such as sub")
	case r.RoleType == "jwt" && len(r.BoundAudiences) == 0 && r.BoundSubject == "" && len(r.BoundClaims.GetFields()) == 0:
		return nil, fault.New(fault.Invalid, "a role must set at least one of bound_audiences, bound_subject and bound_claims; otherwise it would accept every token from the provider")
	case !slices.Contains([]string{"", "client", "device"}, r.GetCallbackMode()):
		return nil, fault.New(fault.Invalid, `callback_mode must be "client" or "device"`)
	case r.RoleType != "oidc" && usesDevice(r):
		return nil, fault.New(fault.Invalid, "callback_mode=device requires role_type=oidc")
	case r.RoleType == "oidc" && !usesDevice(r) && len(r.AllowedRedirectUris) == 0:
		return nil, fault.New(fault.Invalid, "an OIDC role requires allowed_redirect_uris; the CLI uses http://localhost:8250/oidc/callback")
	case min(r.ClockSkewLeeway, r.ExpirationLeeway, r.NotBeforeLeeway) < -1 || max(r.ClockSkewLeeway, r.ExpirationLeeway, r.NotBeforeLeeway) > 24*3600:
		return nil, fault.New(fault.Invalid, "a leeway must be at most one day; -1 disables it")
	}
	for name, want := range r.BoundClaims.GetFields() {
		if _, ok := texts(want.AsInterface()); !ok {
			return nil, fault.New(fault.Invalid, "the bound claim %q must be a string, a number, a boolean or a list of these", name)
		}
	}
	for claim, name := range r.ClaimMappings {
		if claim == "" || name == "" || name == "role" {
			return nil, fault.New(fault.Invalid, `claim_mappings must map claims to metadata keys; the key "role" is reserved`)
		}
	}
	for _, uri := range r.AllowedRedirectUris {
		if u, err := url.Parse(uri); err != nil || u.Host == "" || u.Scheme != "https" && !isLoopback(u) {
			return nil, fault.New(fault.Invalid, "allowed_redirect_uris must start with https:// or http://localhost")
		}
	}
	return r, auth.CheckTerms(r)
}

func isLoopback(u *url.URL) bool {
	return u.Scheme == "http" && slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, strings.ToLower(u.Hostname()))
}
