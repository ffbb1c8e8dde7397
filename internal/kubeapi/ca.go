package kubeapi

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// CA is the certificate of the cluster's CA, as the leader publishes it in a ConfigMap.
type CA struct{ pem atomic.Pointer[string] }

// PEM returns the last valid certificate, or "" before the cluster is initialized.
func (ca *CA) PEM() string {
	if pem := ca.pem.Load(); pem != nil {
		return *pem
	}
	return ""
}

// Follow watches the key ca.crt of a ConfigMap in the client's namespace until ctx ends.
func (ca *CA) Follow(ctx context.Context, c *Client, name string, log *slog.Logger) {
	take := func(m ConfigMap, deleted bool) {
		pem := m.Data["ca.crt"]
		if _, ok := pemtext.Pool(pem); ok && !deleted {
			ca.pem.Store(&pem)
		}
	}
	Watch(ctx, c, configMapRef(c.Namespace, name), Watcher[ConfigMap]{
		Listed: func(all []ConfigMap) {
			for _, m := range all {
				take(m, false)
			}
			if ca.PEM() == "" {
				log.Info("waiting for the CA certificate, which is published when the cluster is initialized", "configmap", name)
			}
		},
		Changed: take,
		Failed:  func(err error) { log.Warn("failed to watch the CA certificate", "configmap", name, "error", err) },
	})
}
