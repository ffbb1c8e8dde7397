package kubeapi

import (
	"context"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var dnsName = lazyregexp.New(`^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$`)

// IsName reports whether a Kubernetes object can have the name.
func IsName(name string) bool { return dnsName.MatchString(name) }

// ConfigMap has the parts of a ConfigMap that a patch needs.
type ConfigMap struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Data map[string]string `json:"data"`
}

func configMapRef(namespace, name string) Ref {
	return Ref{APIVersion: "v1", Resource: "configmaps", Namespace: namespace, Name: name}
}

// ConfigMap reads a ConfigMap.
func (c *Client) ConfigMap(ctx context.Context, namespace, name string) (m ConfigMap, err error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	err = c.Get(ctx, configMapRef(namespace, name), &m)
	return m, err
}

// PatchConfigMap sets the entries of m, unless the ConfigMap has changed since m was read.
func (c *Client) PatchConfigMap(ctx context.Context, namespace, name string, m ConfigMap) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return c.Merge(ctx, configMapRef(namespace, name), m, new(ConfigMap))
}

// Replicas returns the desired number of pods of a StatefulSet.
func (c *Client) Replicas(ctx context.Context, namespace, name string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var set struct{ Spec struct{ Replicas int } }
	err := c.Get(ctx, Ref{APIVersion: "apps/v1", Resource: "statefulsets", Namespace: namespace, Name: name}, &set)
	return set.Spec.Replicas, err
}
