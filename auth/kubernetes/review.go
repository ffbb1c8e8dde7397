package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// podFiles are what Kubernetes gives a node that runs as a pod.
var podFiles = kubeapi.OwnAccount

// account is whose token it was, and those of the wanted audiences that it was made for.
type account struct {
	namespace, name, uid string
	audiences            []string
}

var errToken = fault.New(fault.Unauthenticated, "Kubernetes rejected the token for this role: it has expired, its pod or service account was deleted, or it has another audience")

// plausible refuses what can be no living token of a service account, so that not every stranger's
// text is carried to the API, and returns whom it was made for. It proves nothing.
func plausible(token string, now time.Time) (audience string, err error) {
	if len(token) > 16<<10 || strings.Count(token, ".") != 2 {
		return "", fault.New(fault.Unauthenticated, "missing jwt: a login requires a service account token, which pods have in %stoken", podFiles)
	}
	text, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	var claims struct {
		Expires   float64 `json:"exp"` // tokens of old secrets have none
		Audiences any     `json:"aud"`
	}
	if err != nil || json.Unmarshal(text, &claims) != nil || claims.Expires != 0 && claims.Expires < float64(now.Add(-time.Minute).Unix()) {
		return "", errToken
	}
	if list, ok := claims.Audiences.([]any); ok && len(list) > 0 {
		claims.Audiences = list[0]
	}
	audience, _ = claims.Audiences.(string)
	return audience, nil
}

// reviewerOf returns how to reach the API, and the reviewer token if there is one.
func reviewerOf(config *conclavev1.KubernetesConfig) (outbound.Terms, string) {
	terms := outbound.Terms{CA: config.KubernetesCaCert, Loopback: config.AllowLoopback}
	reviewer := config.TokenReviewerJwt
	// The pod's own token is for the API of its own cluster alone: whoever sets up the method in a
	// namespace can name any other server.
	own, _ := podFiles.CA() // empty outside a pod
	if !config.DisableLocalCaJwt && own != "" && (terms.CA == "" || strings.TrimSpace(terms.CA) == own) {
		ownToken, _ := podFiles.Token()
		terms.CA, reviewer = own, cmp.Or(reviewer, ownToken)
	}
	return terms, reviewer
}

func review(ctx context.Context, config *conclavev1.KubernetesConfig, audience, token string) (*account, error) {
	terms, reviewer := reviewerOf(config)
	reviewer = cmp.Or(reviewer, token)
	api := kubeapi.Client{URL: strings.TrimSuffix(config.KubernetesHost, "/"), Transport: transport{terms}, Token: kubeapi.StaticToken(reviewer)}
	s, err := api.ReviewToken(ctx, token, audience)
	switch {
	case errors.Is(err, kubeapi.ErrUnreachable):
		return nil, fault.Wrap(err, fault.Unavailable, "the Kubernetes API is not responding; try again later")
	case err == nil && !s.Authenticated, kubeapi.HasCode(err, http.StatusUnauthorized) && reviewer == token:
		return nil, errToken
	case kubeapi.HasCode(err, http.StatusUnauthorized):
		return nil, fault.New(fault.Precondition, "the reviewer token has expired or was revoked, so Kubernetes did not review your token; "+
			"an operator must write a new token_reviewer_jwt to the config of this auth method")
	case kubeapi.HasCode(err, http.StatusForbidden):
		return nil, fault.New(fault.Precondition, "the reviewer is not allowed to review tokens; its service account needs the cluster role system:auth-delegator")
	case err != nil:
		if failure, ok := errors.AsType[*kubeapi.Error](err); ok {
			failure.Message = "" // it could repeat the token
		}
		return nil, fault.Wrap(err, fault.Unavailable, "the Kubernetes API cannot review tokens; try again later")
	}
	namespace, name, ok := s.ServiceAccount()
	if !ok || s.User.UID == "" {
		return nil, fault.New(fault.Unauthenticated, "the token does not belong to a service account")
	}
	return &account{namespace: namespace, name: name, uid: s.User.UID, audiences: s.Audiences}, nil
}

// transport applies the limits for servers that a mount's configuration names.
type transport struct{ terms outbound.Terms }

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.terms.Do(r)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: response.Status, Header: response.Header, Body: io.NopCloser(bytes.NewReader(response.Body))}, nil
}
