package sys

import (
	"context"
	"net/url"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// corsPath is the record of the root namespace with the CORS settings. Without it CORS is off.
const corsPath = "core/cors"

// maxCORS bounds the origins, and the headers.
const maxCORS = 100

// namespaceHeader is always allowed, although Vault does not list it.
const namespaceHeader = "X-Vault-Namespace"

// vaultHeaders are always allowed, as in Vault.
var vaultHeaders = []string{
	"Content-Type", "X-Requested-With", "X-Vault-AWS-IAM-Server-ID", "X-Vault-MFA", "X-Vault-No-Request-Forwarding", "X-Vault-Wrap-Format",
	"X-Vault-Wrap-TTL", "X-Vault-Policy-Override", "Authorization", "X-Vault-Token",
}

var headerName = lazyregexp.New(`^[\w-]{1,128}$`)

func corsRoutes() []engine.Route {
	return domain.ForOperators(
		engine.Handle(engine.Read, "config/cors", "read the CORS configuration", readCORS).Returns(corsSchema).InVault(engine.Vault{Beside: true}),
		engine.Handle(engine.Write, "config/cors", "enable CORS for a list of origins", writeCORS),
		engine.Handle(engine.Delete, "config/cors", "disable CORS", deleteCORS),
	)
}

// CORS returns the allowed origins and headers. There are no origins while CORS is off or the node
// is sealed. It is as new as the node's state, because health checks must not wait for a leader.
func CORS(host domain.Host) (origins, headers []string) {
	done, err := host.Use()
	if err != nil {
		return nil, nil
	}
	defer done()
	v, err := host.View()
	if err != nil {
		return nil, nil
	}
	c, err := corsOf(v.Begin(false), false)
	if err != nil {
		return nil, nil
	}
	return c.AllowedOrigins, c.AllowedHeaders
}

// corsOf lists namespaceHeader, unless the result is for Vault's clients and nobody has written it:
// Terraform fails on a header that it neither knows nor wrote.
func corsOf(root *state.Tx, asWritten bool) (*conclavev1.CorsConfig, error) {
	c, err := state.Read(root, corsPath, new(conclavev1.CorsConfig))
	if !asWritten {
		others := slices.DeleteFunc(c.AllowedHeaders, func(h string) bool { return strings.EqualFold(h, namespaceHeader) })
		c.AllowedHeaders = append([]string{namespaceHeader}, others...)
	}
	c.AllowedHeaders = slices.Concat(vaultHeaders, c.AllowedHeaders)
	return c, err
}

func readCORS(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	c, err := corsOf(state.Whole(call.Tx), call.VaultAPI)
	if err != nil {
		return nil, err
	}
	if len(c.AllowedOrigins) == 0 {
		return engine.JSON(map[string]bool{"enabled": false})
	}
	return engine.JSON(map[string]any{"enabled": true, "allowed_origins": c.AllowedOrigins, "allowed_headers": c.AllowedHeaders})
}

func writeCORS(_ context.Context, call *engine.Call, in *conclavev1.CorsConfig) (*conclavev1.Nothing, error) {
	switch n := len(in.AllowedOrigins); {
	case n == 0:
		return nil, fault.New(fault.Invalid, `allowed_origins needs at least one origin, or "*"; to disable CORS, delete sys/config/cors`)
	case n > 1 && slices.Contains(in.AllowedOrigins, "*"):
		return nil, fault.New(fault.Invalid, `to allow all origins, "*" must be the only value of allowed_origins`)
	case max(n, len(in.AllowedHeaders)) > maxCORS:
		return nil, fault.New(fault.Invalid, "allowed_origins and allowed_headers can have at most %d values each", maxCORS)
	}
	c := new(conclavev1.CorsConfig)
	for i, given := range in.AllowedOrigins {
		origin, ok := originOf(given)
		if !ok {
			return nil, fault.New(fault.Invalid, "value %d of allowed_origins is not an origin such as https://tools.example.com: it must have a scheme and a host, and no path or wildcard", i+1)
		}
		c.AllowedOrigins = append(c.AllowedOrigins, origin)
	}
	for i, name := range in.AllowedHeaders {
		if !headerName.MatchString(name) {
			return nil, fault.New(fault.Invalid, "value %d of allowed_headers is not a header name such as X-Trace-Id", i+1)
		}
		if !slices.ContainsFunc(vaultHeaders, func(h string) bool { return strings.EqualFold(h, name) }) {
			c.AllowedHeaders = append(c.AllowedHeaders, name)
		}
	}
	if in.Enabled != nil && !*in.Enabled {
		call.Warn("CORS is enabled by every write; to disable it, delete sys/config/cors")
	}
	return new(conclavev1.Nothing), state.Write(state.Whole(call.Tx), corsPath, c, 0)
}

// originOf returns an origin as browsers send it (RFC 6454, 6.2), so that it can match.
func originOf(text string) (string, bool) {
	if text == "*" {
		return text, true
	}
	text = strings.ToLower(strings.TrimSuffix(text, "/"))
	u, err := url.Parse(text)
	if err != nil || len(text) > 300 || u.Host == "" || strings.Contains(text, "*") || text != u.Scheme+"://"+u.Host {
		return "", false
	}
	return strings.TrimSuffix(text, map[string]string{"http": ":80", "https": ":443"}[u.Scheme]), true
}

func deleteCORS(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	state.Whole(call.Tx).Delete(corsPath)
	return new(conclavev1.Nothing), nil
}
