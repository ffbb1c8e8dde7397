package kubeapi

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// TokenStatus is the result of a TokenReview.
type TokenStatus struct {
	Authenticated bool
	// Audiences are those of the API server if its authenticator ignores audiences.
	Audiences []string
	User      struct {
		Username, UID string
		Extra         map[string][]string
	}
}

// ServiceAccount returns the service account that the token belongs to, if any.
func (s *TokenStatus) ServiceAccount() (namespace, name string, ok bool) {
	account, ok := strings.CutPrefix(s.User.Username, "system:serviceaccount:")
	namespace, name, _ = strings.Cut(account, ":")
	return namespace, name, s.Authenticated && ok && namespace != "" && name != "" && !strings.Contains(name, ":")
}

// ReviewToken asks whom a token belongs to. An empty audience means that of the API server.
func (c *Client) ReviewToken(ctx context.Context, token, audience string) (*TokenStatus, error) {
	ref, spec := Ref{APIVersion: "authentication.k8s.io/v1", Resource: "tokenreviews"}, Object{"token": token}
	if audience != "" {
		spec["audiences"] = []string{audience}
	}
	var review struct{ Status TokenStatus }
	if err := c.Post(ctx, ref, Object{"apiVersion": ref.APIVersion, "kind": "TokenReview", "spec": spec}, &review); err != nil {
		return nil, err
	}
	return &review.Status, nil
}

// Pod is the holder of a service account token.
type Pod struct {
	Namespace, ServiceAccount, Name, UID string
}

// ErrToken rejects a token that Kubernetes does not attribute to a pod.
var ErrToken = errors.New("the token is invalid, has another audience, or is not bound to a pod")

// Review verifies the token of a pod. Kubernetes rejects it once the pod is deleted.
func (c *Client) Review(ctx context.Context, token, audience string) (Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	s, err := c.ReviewToken(ctx, token, audience)
	if err != nil {
		return Pod{}, err
	}
	namespace, account, ok := s.ServiceAccount()
	name, uid := s.User.Extra["authentication.kubernetes.io/pod-name"], s.User.Extra["authentication.kubernetes.io/pod-uid"]
	if !ok || !slices.Contains(s.Audiences, audience) || len(name) != 1 || len(uid) != 1 || uid[0] == "" {
		return Pod{}, ErrToken
	}
	return Pod{namespace, account, name[0], uid[0]}, nil
}
