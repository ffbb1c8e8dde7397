// Package kubepod calls the Kubernetes API with the service account of the pod that a node runs in.
package kubepod

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Client is a client of one API server.
type Client struct {
	// Address is host:port.
	Address string
	// Dir contains token and ca.crt. They are read for each request, because the kubelet renews
	// them.
	Dir string
}

// Own returns the client of this process's pod.
func Own() *Client {
	c := &Client{Dir: "/var/run/secrets/kubernetes.io/serviceaccount"}
	if host := os.Getenv("KUBERNETES_SERVICE_HOST"); host != "" {
		c.Address = net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT"))
	}
	return c
}

var dnsName = lazyregexp.New(`^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$`)

// IsName reports whether a Kubernetes object can have the name.
func IsName(name string) bool { return dnsName.MatchString(name) }

const (
	timeout = 10 * time.Second
	// maxResponse is larger than any object that etcd stores.
	maxResponse = 4 << 20
)

func (c *Client) do(ctx context.Context, method, path string, in, out any) error {
	if c.Address == "" {
		return errors.New("this node does not run in a pod: KUBERNETES_SERVICE_HOST is not set")
	}
	token, err := os.ReadFile(filepath.Join(c.Dir, "token"))
	if err != nil {
		return err
	}
	authorities, err := os.ReadFile(filepath.Join(c.Dir, "ca.crt"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authorities)
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, "https://"+c.Address+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	// A transport follows no redirect, and this one uses no proxy.
	response, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return fmt.Errorf("cannot reach the Kubernetes API: %w", err)
	}
	defer response.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(response.Body, maxResponse))
	if response.StatusCode/100 != 2 {
		var status struct{ Message string }
		_ = decoder.Decode(&status)
		return fmt.Errorf("the Kubernetes API returned status %d for %s %s: %.300s", response.StatusCode, method, path, status.Message)
	}
	return decoder.Decode(out)
}

// ConfigMap has the parts of a ConfigMap that a patch needs.
type ConfigMap struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Data map[string]string `json:"data"`
}

func configMapPath(namespace, name string) string {
	return "/api/v1/namespaces/" + namespace + "/configmaps/" + name
}

// ConfigMap reads a ConfigMap.
func (c *Client) ConfigMap(ctx context.Context, namespace, name string) (m ConfigMap, err error) {
	err = c.do(ctx, http.MethodGet, configMapPath(namespace, name), nil, &m)
	return m, err
}

// PatchConfigMap sets the entries of m, unless the ConfigMap has changed since m was read.
func (c *Client) PatchConfigMap(ctx context.Context, namespace, name string, m ConfigMap) error {
	return c.do(ctx, http.MethodPatch, configMapPath(namespace, name), m, new(ConfigMap))
}

// Replicas returns the desired number of pods of a StatefulSet.
func (c *Client) Replicas(ctx context.Context, namespace, name string) (int, error) {
	var set struct{ Spec struct{ Replicas int } }
	err := c.do(ctx, http.MethodGet, "/apis/apps/v1/namespaces/"+namespace+"/statefulsets/"+name, nil, &set)
	return set.Spec.Replicas, err
}

// Pod is the holder of a service account token.
type Pod struct {
	Namespace, ServiceAccount, Name, UID string
}

// ErrToken rejects a token that Kubernetes does not attribute to a pod.
var ErrToken = errors.New("the token is invalid, has another audience, or is not bound to a pod")

// Review verifies a token. Kubernetes rejects it once its pod is deleted.
func (c *Client) Review(ctx context.Context, token, audience string) (Pod, error) {
	var review struct {
		Status struct {
			Authenticated bool
			Audiences     []string
			User          struct {
				Username string
				Extra    map[string][]string
			}
		}
	}
	err := c.do(ctx, http.MethodPost, "/apis/authentication.k8s.io/v1/tokenreviews", map[string]any{
		"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": map[string]any{"token": token, "audiences": []string{audience}},
	}, &review)
	if err != nil {
		return Pod{}, err
	}
	s := review.Status
	account, isAccount := strings.CutPrefix(s.User.Username, "system:serviceaccount:")
	name, uid := s.User.Extra["authentication.kubernetes.io/pod-name"], s.User.Extra["authentication.kubernetes.io/pod-uid"]
	// An authenticator that ignores audiences reports those of the API server.
	if !s.Authenticated || !slices.Contains(s.Audiences, audience) || !isAccount || len(name) != 1 || len(uid) != 1 || uid[0] == "" {
		return Pod{}, ErrToken
	}
	pod := Pod{Name: name[0], UID: uid[0]}
	pod.Namespace, pod.ServiceAccount, _ = strings.Cut(account, ":")
	return pod, nil
}
