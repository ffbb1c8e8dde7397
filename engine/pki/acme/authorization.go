package acme

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const http01, dns01, tlsALPN01 = "http-01", "dns-01", "tls-alpn-01"

// authorization is part of an order. Its ID is that of the order and its position, as in "3f0c-0".
type authorization struct {
	id    string
	order *order
	*conclavev1.ACMEAuthorizationRecord
}

func (x *exchange) loadAuthorization(id string) (*authorization, error) {
	orderID, position, _ := strings.Cut(id, "-")
	o, err := x.loadOrder(orderID)
	if err != nil {
		return nil, err
	}
	i, err := strconv.Atoi(position)
	if err != nil || i < 0 || i >= len(o.Authorizations) {
		return nil, errNoResource
	}
	return &authorization{id, o, o.Authorizations[i]}, nil
}

// challenges returns the types that can prove control of the identifier. Only DNS can prove it for
// all names of a wildcard.
func (a *authorization) challenges() []string {
	switch {
	case a.Challenge != "":
		return []string{a.Challenge}
	case a.Type == typeIP:
		return []string{http01, tlsALPN01}
	case strings.HasPrefix(a.Value, "*."):
		return []string{dns01}
	}
	return []string{http01, dns01, tlsALPN01}
}

func failureOf(a *conclavev1.ACMEAuthorizationRecord) *problem {
	return &problem{Type: a.ErrorType, Detail: a.ErrorDetail, Status: http.StatusBadRequest}
}

func (x *exchange) challengeObject(a *authorization, kind string) map[string]any {
	out := map[string]any{"type": kind, "url": x.url(fmt.Sprintf("challenge/%s/%s", a.id, kind)), "token": a.Token, "status": statusPending}
	switch {
	case kind != a.Challenge:
	case a.ErrorType != "":
		out["status"], out["error"] = statusInvalid, failureOf(a.ACMEAuthorizationRecord)
	default:
		out["status"], out["validated"] = statusValid, timestamp(a.Validated)
	}
	return out
}

func (x *exchange) serveAuthorization(id string) (*response, error) {
	a, err := x.loadAuthorization(id)
	if err != nil {
		return nil, err
	}
	var in struct{ Status string }
	if len(x.payload) > 0 {
		if err := decode(x.payload, &in); err != nil {
			return nil, err
		}
	}
	if in.Status == statusDeactivated && (a.Status == statusPending || a.Status == statusValid) {
		a.Status = statusDeactivated
		err = x.storeOrder(a.order)
	}
	var challenges []any
	for _, kind := range a.challenges() {
		challenges = append(challenges, x.challengeObject(a, kind))
	}
	name, wildcard := strings.CutPrefix(a.Value, "*.")
	out := map[string]any{
		"identifier": identifier{a.Type, name}, "status": a.order.statusOf(a.ACMEAuthorizationRecord, x.call.Now),
		"expires": timestamp(a.order.Expires), "challenges": challenges,
	}
	if wildcard {
		out["wildcard"] = true
	}
	return jsonResponse(http.StatusOK, out), err
}

func (x *exchange) serveChallenge(ctx context.Context, path string) (*response, error) {
	id, kind, _ := strings.Cut(path, "/")
	a, err := x.loadAuthorization(id)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(a.challenges(), kind) {
		return nil, errNoResource
	}
	if len(x.payload) > 0 && a.order.statusOf(a.ACMEAuthorizationRecord, x.call.Now) == statusPending {
		if err = decode(x.payload, new(struct{})); err == nil {
			err = x.attempt(ctx, a, kind)
		}
	}
	return addHeader(jsonResponse(http.StatusOK, x.challengeObject(a, kind)), "Link", "<"+x.url("authorization/"+id)+`>;rel="up"`), err
}

// attempt validates a challenge and stores the result. If the leader is lost before that, the
// challenge is still pending, and the client's next request validates it.
func (x *exchange) attempt(ctx context.Context, a *authorization, kind string) error {
	n, err := networkOf(x.config, x.call.Options.Tenant)
	if err != nil {
		return err
	}
	c := challenge{kind: kind, host: strings.TrimPrefix(a.Value, "*."), token: a.Token, keyAuthorization: a.Token + "." + x.key.thumbprint}
	account := x.account.Id
	failure, err := engine.Ask(ctx, x.call, "challenge "+c.keyAuthorization, func(ctx context.Context) (*problem, error) {
		return x.validator.validate(ctx, n, account, c)
	})
	if err != nil {
		return err
	}
	a.Challenge, a.Status, a.Validated = kind, statusValid, x.call.Now.Unix()
	if failure != nil {
		a.Status, a.Validated, a.ErrorType, a.ErrorDetail = statusInvalid, 0, failure.Type, failure.Detail
	}
	x.call.Audit("identifiers", a.Value)
	x.call.Audit("challenge", kind)
	x.call.Audit("result", cmp.Or(a.ErrorDetail, statusValid))
	return x.storeOrder(a.order)
}
