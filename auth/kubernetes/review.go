package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// podFiles are what Kubernetes gives a node that runs as a pod.
var podFiles = "/var/run/secrets/kubernetes.io/serviceaccount/"

// account is whose token it was, and those of the wanted audiences that it was made for.
type account struct {
	namespace, name, uid string
	audiences            []string
}

// The parts of TokenReview (authentication.k8s.io/v1) that matter.
type (
	spec struct {
		Token     string   `json:"token"`
		Audiences []string `json:"audiences,omitempty"`
	}
	status struct {
		Authenticated bool     `json:"authenticated"`
		Audiences     []string `json:"audiences"`
		User          struct {
			Username string `json:"username"`
			UID      string `json:"uid"`
		} `json:"user"`
	}
	tokenReview struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Spec       spec   `json:"spec"`
		Status     status `json:"status"`
	}
)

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

func review(ctx context.Context, config *conclavev1.KubernetesConfig, audience, token string) (*account, error) {
	terms := outbound.Terms{CA: config.KubernetesCaCert, Loopback: config.AllowLoopback}
	reviewer := config.TokenReviewerJwt
	// The pod's own token is for the API of its own cluster alone: whoever sets up the method in a
	// namespace can name any other server.
	own := podFile("ca.crt")
	if !config.DisableLocalCaJwt && own != "" && (terms.CA == "" || strings.TrimSpace(terms.CA) == own) {
		terms.CA, reviewer = own, cmp.Or(reviewer, podFile("token"))
	}
	ask := tokenReview{APIVersion: "authentication.k8s.io/v1", Kind: "TokenReview", Spec: spec{Token: token}}
	if audience != "" {
		ask.Spec.Audiences = []string{audience}
	}
	s, err := post(ctx, terms, strings.TrimSuffix(config.KubernetesHost, "/"), cmp.Or(reviewer, token), &ask)
	if err != nil {
		return nil, err
	}
	if !s.Authenticated {
		return nil, errToken
	}
	who := strings.Split(s.User.Username, ":")
	if len(who) != 4 || who[0] != "system" || who[1] != "serviceaccount" || who[2] == "" || who[3] == "" || s.User.UID == "" {
		return nil, fault.New(fault.Unauthenticated, "the token does not belong to a service account")
	}
	return &account{namespace: who[2], name: who[3], uid: s.User.UID, audiences: s.Audiences}, nil
}

// podFile reads what Kubernetes gives the node's pod, each time, as it renews the files.
func podFile(name string) string {
	text, err := os.ReadFile(podFiles + name)
	if err != nil {
		return "" // not in a pod
	}
	return strings.TrimSpace(string(text))
}

func post(ctx context.Context, terms outbound.Terms, host, reviewer string, ask *tokenReview) (*status, error) {
	body, err := json.Marshal(ask)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, host+"/apis/authentication.k8s.io/v1/tokenreviews", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+reviewer)
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Accept", "application/json")
	answer, err := terms.Do(r)
	if err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "the Kubernetes API is not responding; try again later")
	}
	out := new(tokenReview)
	switch {
	case answer.Status == http.StatusUnauthorized && reviewer == ask.Spec.Token:
		return nil, errToken
	case answer.Status == http.StatusUnauthorized:
		return nil, fault.New(fault.Precondition, "the reviewer token has expired or was revoked, so Kubernetes did not review your token; "+
			"an operator must write a new token_reviewer_jwt to the config of this auth method")
	case answer.Status == http.StatusForbidden:
		return nil, fault.New(fault.Precondition, "the reviewer is not allowed to review tokens; its service account needs the cluster role system:auth-delegator")
	case answer.Status != http.StatusOK && answer.Status != http.StatusCreated, json.Unmarshal(answer.Body, out) != nil:
		return nil, fault.Wrap(fmt.Errorf("status %d", answer.Status), fault.Unavailable, "the Kubernetes API cannot review tokens; try again later")
	}
	return &out.Status, nil
}
