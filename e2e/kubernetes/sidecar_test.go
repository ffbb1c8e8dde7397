//go:build accept && linux

package kubernetes

import (
	"fmt"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/kube"
)

// restartSidecar rotates the secret of two pods. The program in "stale" never learns of the new
// value, and its agent is killed, and then stopped as after a failed liveness probe.
func (r *release) restartSidecar(t *testing.T) {
	r.Upgrade(t, "--set", "injector.enabled=true,injector.replicas=1", "--wait")
	r.await(t, 3, nil)
	r.Run(t, "bash", "-ec", `printf first | conclave kv put secret/db password=- --class password
conclave rotation policy db path=secret/db max_age=90d rotator=generate
echo 'path "secret/data/db" { capabilities = ["read"] }' | conclave policy write app -
conclave auth enable kubernetes
conclave write auth/kubernetes/config kubernetes_host=https://kubernetes.default.svc
conclave write auth/kubernetes/role/app token_policies=app audience=conclave bound_service_account_namespaces=default bound_service_account_names=default`)
	for name, rereads := range map[string]bool{"stale": false, "current": true} {
		r.Wait(t, func() error {
			_, err := r.Try(fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {namespace: default, name: %s, annotations: {conclave-secrets.io/inject: "true",
  conclave-secrets.io/role: app, conclave-secrets.io/fields: secret/db, conclave-secrets.io/program-rereads: "%t"}},
  spec: {containers: [{name: app, image: %q, command: [sh, -c, "trap exit TERM; sleep 86400 & wait"]}]}}`, name, rereads, kube.Busybox), "kubectl", "apply", "-f", "-")
			return err
		})
	}
	r.Kubectl(t, "wait", "-n", "default", "--for=condition=Ready", "--timeout=5m", "pod/stale", "pod/current")
	r.awaitConfirmed(t, 1, 1)
	r.Run(t, "conclave", "rotation", "now", "secret/db")
	r.awaitConfirmed(t, 1, 2)
	for i, signal := range []string{"KILL", "TERM"} {
		check(t, r.signal("default", "stale", "initContainerStatuses", signal))
		for _, state := range []string{fmt.Sprint("restartCount}=", i+1), "started}=true"} {
			r.Kubectl(t, "wait", "-n", "default", "--timeout=5m", "pod/stale", "--for=jsonpath={.status.initContainerStatuses[0]."+state)
		}
		r.awaitConfirmed(t, 1, 2)
	}
}

// checkSidecar requires that the rotation still waits, and that a deleted pod signs off.
func (r *release) checkSidecar(t *testing.T) {
	r.awaitConfirmed(t, 1, 2)
	r.Run(t, "conclave", "kv", "get", "secret/db", "--stage", "previous")
	r.Kubectl(t, "delete", "-n", "default", "pod/stale")
	r.awaitConfirmed(t, 2)
}

func (r *release) awaitConfirmed(t *testing.T, versions ...uint32) {
	t.Helper()
	r.Wait(t, func() error {
		all, err := r.client.KV("").Readers(t.Context(), "db")
		if err != nil {
			return err
		}
		var got []uint32
		for _, reader := range all.Readers {
			if reader.Confirms {
				got = append(got, reader.Version)
			}
		}
		if slices.Sort(got); !slices.Equal(got, versions) {
			return fmt.Errorf("the readers are %+v", all)
		}
		return nil
	})
}
