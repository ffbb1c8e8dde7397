package controller

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
)

const (
	// audience is the only one that the chart's admission policy lets the controller request. The
	// Kubernetes API does not accept such a token, and neither does a join rule.
	audience = "conclave"
	// tokenLife is the shortest that Kubernetes allows.
	tokenLife  = 10 * time.Minute
	tokenRetry = time.Second
)

// tokenSource requests tokens for one service account.
type tokenSource struct {
	kubernetes *kubeapi.Client
	account    kubeapi.Ref

	mu            sync.Mutex
	token         string
	next, expires time.Time
	err           error
}

// get returns the newest token. The error says why there is none that may be used.
func (s *tokenSource) get(ctx context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Before(s.next) {
		return s.token, s.err
	}
	var response struct{ Status struct{ Token string } }
	err := s.kubernetes.Post(ctx, s.account, object{
		"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
		"spec": object{"audiences": []string{audience}, "expirationSeconds": int(tokenLife.Seconds())},
	}, &response)
	s.next = time.Now().Add(tokenRetry)
	switch withdrawn := kubeapi.HasCode(err, http.StatusForbidden) || kubeapi.HasCode(err, http.StatusNotFound); {
	case err == nil:
		s.token, s.err, s.next, s.expires = response.Status.Token, nil, now.Add(tokenLife/2), now.Add(tokenLife)
	case withdrawn || now.After(s.expires):
		s.err = explain("request a token for the service account "+s.account.Name, err)
	}
	return s.token, s.err
}

// proof is a client.Config.Proof. It falls back on the last token, which the cluster evaluates.
func (s *tokenSource) proof() (string, error) {
	token, err := s.get(context.Background())
	if token != "" {
		return token, nil
	}
	return "", err
}

// explain adds the next step to a denial by Kubernetes.
func explain(action string, err error) error {
	if kubeapi.HasCode(err, http.StatusForbidden) {
		return fmt.Errorf("failed to %s: %w; a Role in this namespace must grant it to the controller by name", action, err)
	}
	return fmt.Errorf("failed to %s: %w", action, err)
}
