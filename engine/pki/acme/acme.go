// Package acme adds an ACME server (RFC 8555) to the PKI engine, with Vault's paths. It supports IP
// identifiers (RFC 8738), tls-alpn-01 (RFC 8737) and renewal information (RFC 9773).
//
// Any node serves the directory, nonces and renewal information without a write. Signed requests
// are writes, so they reach the leader, which remembers the used nonces of its term in memory and
// validates a challenge during the request. See docs/internals/design/certificates.md#acme.
package acme

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// The paths of the records.
const (
	configPath     = "config/acme"
	nonceKeyPath   = engine.Private + "acme/nonce-key"
	accountsPrefix = engine.Private + "acme/accounts/"     // ID
	keysPrefix     = engine.Private + "acme/account-keys/" // digest of the directory and the key
	bindingsPrefix = engine.Private + "acme/eab/"          // ID
	ordersPrefix   = engine.Private + "acme/orders/"       // ACCOUNT/ID
)

// prefixes are the patterns of the directories of a mount.
var prefixes = []string{"acme/", "roles/{role}/acme/", "issuer/{issuer_ref}/acme/", "issuer/{issuer_ref}/roles/{role}/acme/"}

// server has what a node keeps in memory for all its mounts.
type server struct {
	used      usedNonces
	validator validator
}

// Extend returns the PKI engine with the ACME server.
func Extend(e engine.Engine) engine.Engine {
	return (&server{validator: validator{httpPort: "80", tlsPort: "443"}}).extend(e)
}

func (s *server) extend(e engine.Engine) engine.Engine {
	e.Records = slices.Concat(
		engine.Declare(engine.RestoreWithMount, configPath, nonceKeyPath, accountsPrefix+"*", keysPrefix+"*"),
		engine.Declare(engine.RestoreNever, bindingsPrefix+"*", ordersPrefix+"*"),
		e.Records,
	)
	credentials, issuance := *e.Credentials, *e.Credentials.Issued
	issuance.Requesters, issuance.EndRequester = requesters, endRequester
	credentials.Issued, e.Credentials = &issuance, &credentials
	// The first route that matches takes a request, so those for operators precede the wildcards.
	e.Routes = slices.Concat(e.Routes, engine.Settings(impact.Either, slices.Concat(configRoutes(), bindingRoutes(), managementRoutes())))
	raw := engine.Raw{ResponseHeaders: []string{"Link", "Location", "Replay-Nonce", "Retry-After"}, Error: coreProblem}
	for _, prefix := range prefixes {
		get := engine.HandleRaw(engine.Read, prefix+"{resource...}", "get the ACME directory, a nonce or renewal information", raw, s.handle((*exchange).get)).
			Affecting(impact.Use, roleIn(prefix)...)
		post := engine.HandleRaw(engine.Write, prefix+"{resource...}", "send a signed ACME request", raw, s.handle((*exchange).post)).
			Affecting(impact.Use|impact.Probe, roleIn(prefix)...).
			Disclosing("Verifies a MAC with an EAB key when an ACME account registers. Requires no token.")
		get.Anonymous, post.Anonymous, post.Nondeterministic = true, true, true
		e.Routes = append(e.Routes, get, post)
	}
	return e
}

// exchange is one run of an ACME request.
type exchange struct {
	*server
	*directory
	call *engine.Call
	in   *conclavev1.RawRequest
	// resource is the path below the directory's prefix, such as "order/ID/finalize".
	resource string
	// signed is set once the signature and the nonce are verified.
	signed
}

type response = conclavev1.RawResponse

func (s *server) handle(serve func(*exchange, context.Context) (*response, error)) func(context.Context, *engine.Call, *conclavev1.RawRequest) (*response, error) {
	return func(ctx context.Context, call *engine.Call, in *conclavev1.RawRequest) (out *response, err error) {
		x := &exchange{server: s, call: call, in: in, resource: call.Param("resource")}
		if x.directory, err = openDirectory(call); err == nil {
			out, err = serve(x, ctx)
		}
		if p, ok := errors.AsType[*problem](err); ok {
			call.Audit("acme_error", strings.TrimPrefix(p.Type, problemPrefix))
			out, err = p.response(), nil
		}
		if err != nil {
			return nil, err
		}
		if x.directory != nil {
			addHeader(out, "Link", "<"+x.url("directory")+`>;rel="index"`)
		}
		nonce, err := newNonce(call)
		if nonce != "" {
			addHeader(out, "Replay-Nonce", nonce)
		}
		return out, err
	}
}

var errNoResource = reject(http.StatusNotFound, "malformed", "there is no such ACME resource")

func (x *exchange) get(context.Context) (*response, error) {
	switch kind, id, _ := strings.Cut(x.resource, "/"); {
	case x.resource == "directory":
		return jsonResponse(http.StatusOK, map[string]any{
			"newNonce": x.url("new-nonce"), "newAccount": x.url("new-account"), "newOrder": x.url("new-order"),
			"revokeCert": x.url("revoke-cert"), "keyChange": x.url("key-change"), "renewalInfo": x.url("renewal-info"),
			"meta": map[string]any{"externalAccountRequired": x.config.EabPolicy != eabNotRequired},
		}), nil
	case x.resource == "new-nonce" && x.in.Method == http.MethodHead:
		return &response{Status: http.StatusOK}, nil
	case x.resource == "new-nonce":
		return &response{Status: http.StatusNoContent}, nil
	case kind == "renewal-info":
		return x.renewalInfo(id)
	}
	return nil, reject(http.StatusMethodNotAllowed, "malformed", "GET is allowed only for directory, new-nonce and renewal-info; use POST-as-GET")
}

func (x *exchange) post(ctx context.Context) (*response, error) {
	if err := x.authenticate(ctx); err != nil {
		return nil, err
	}
	switch kind, rest, _ := strings.Cut(x.resource, "/"); {
	case x.resource == "new-account":
		return x.newAccount()
	case x.resource == "revoke-cert":
		return x.revoke()
	case x.resource == "key-change":
		return x.changeKey()
	case x.resource == "new-order":
		return x.newOrder()
	case x.resource == "directory", x.resource == "new-nonce":
		return x.get(ctx)
	case kind == "account":
		return x.updateAccount(rest)
	case kind == "orders":
		return x.listOrders(rest)
	case kind == "order":
		return x.serveOrder(rest)
	case kind == "authorization":
		return x.serveAuthorization(rest)
	case kind == "challenge":
		return x.serveChallenge(ctx, rest)
	}
	return nil, errNoResource
}

func newID(call *engine.Call) string { return hex.EncodeToString(call.RandomBytes(16)) }

func timestamp(seconds int64) string {
	if seconds == 0 {
		return ""
	}
	return time.Unix(seconds, 0).UTC().Format(time.RFC3339)
}

// roleIn returns the subject of the routes below one of the prefixes.
func roleIn(prefix string) []string {
	if strings.Contains(prefix, "{role}") {
		return []string{"roles/{role}"}
	}
	return nil
}
