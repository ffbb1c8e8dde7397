//go:build accept && linux

package kubernetes

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestInstall(t *testing.T) {
	testsize.Alone(t)
	n := start(t)
	user := 1_000_000_000 + rand.N(1_000_000)
	began := time.Now()
	n.Install(t, "--set", fmt.Sprintf("user=%d,group=%[1]d", user))
	took := time.Since(began)
	r := connect(t, n)
	r.await(t, 3, nil)

	t.Run("install", func(t *testing.T) {
		if t.Logf("three nodes served after %v", took); took > testsize.Deadline(t, time.Minute) {
			t.Error("the installation took more than a minute")
		}
		if _, err := n.Try("", "kubectl", "exec", "-n", "conclave", "conclave-0", "--", "/bin/sh", "-c", ":"); err == nil {
			t.Error("the image has a shell")
		}
		if out := n.Kubectl(t, "exec", "-n", "conclave", "conclave-1", "--", "conclave", "operator", "status"); !strings.Contains(out, "conclave-1") {
			t.Errorf("the status inside a pod is\n%s", out)
		}
		follow(t, n, operatePage, "Automatic join")
		share, err := os.ReadFile(filepath.Join(n.Home, "shares", "share-1"))
		check(t, err)
		if all := n.Kubectl(t, "logs", "-n", "conclave", "conclave-0") + n.Kubectl(t, "get", "-A", "configmaps,pods", "-o", "yaml"); strings.Contains(all, strings.TrimSpace(string(share))) {
			t.Error("a key share is in Kubernetes")
		}
	})
	t.Run("other tokens", r.testOtherTokens)
	t.Run("neighbors", r.testNeighbors)
}

// testNeighbors adds the injector beside Vault's, and a second release of the same name.
func (r *release) testNeighbors(t *testing.T) {
	const vault = `---
{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: vault-agent-injector-cfg},
  webhooks: [{name: vault.hashicorp.com, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: vault, name: injector}}}]}`
	r.Apply(t, vault)
	second := func(values, want string) {
		t.Helper()
		_, err := r.Try("", "helm", "install", "conclave", kube.Chart(), "-n", "default", "--dry-run=server", "--set", values)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", values, err)
		}
	}
	second("injector.enabled=true", "Set injector.vaultAnnotations")
	second("injector.enabled=true,injector.vaultAnnotations=true", "")
	r.reject(t, "injector.enabled=true", "Set injector.vaultAnnotations")

	r.Kubectl(t, "delete", "mutatingwebhookconfiguration/vault-agent-injector-cfg")
	r.Upgrade(t, "--set", "injector.enabled=true,injector.replicas=1,injector.port=10250", "--wait")
	r.Apply(t, vault)
	for _, c := range []struct {
		values string
		serves bool
	}{{"injector.enabled=true", true}, {"injector.vaultAnnotations=false", false}} {
		r.Upgrade(t, "--set", c.values)
		r.Wait(t, func() error {
			pod, err := r.Try("", "kubectl", "run", "app", "--image", kube.Busybox, "--dry-run=server", "-o", "yaml",
				"--annotations", "vault.hashicorp.com/agent-inject=true", "--annotations", "vault.hashicorp.com/role=app",
				"--annotations", "vault.hashicorp.com/agent-inject-secret-db=secret/data/db")
			if err == nil && strings.Contains(pod, kube.Image) != c.serves {
				return fmt.Errorf("with %s, Vault's pod is\n%s", c.values, pod)
			}
			return err
		})
	}
	// An upgrade that omitted the value took Vault's pods.
	_, err := r.Try("", "helm", "upgrade", "conclave", kube.Chart(), "-n", "conclave", "--dry-run=server", "--set", "injector.enabled=true")
	if !strings.Contains(fmt.Sprint(err), "Set injector.vaultAnnotations") {
		t.Errorf("an upgrade without the earlier values: %v", err)
	}
	second("sync.enabled=true", "such as default-conclave-system")
	second("sync.enabled=true,systemNamespace.name=default-conclave-system", "")
}

// testOtherTokens presents real tokens for a free node ID of the rule.
func (r *release) testOtherTokens(t *testing.T) {
	r.Namespace(t, "other")
	r.Kubectl(t, "create", "serviceaccount", "-n", "other", "conclave")
	token := func(namespace, account, pod, audience string) string {
		args := []string{"create", "token", "-n", namespace, account, "--audience", audience}
		if pod != "" { // it is never scheduled
			r.Apply(t, fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {namespace: %s, name: %s, labels: {test: token}}, spec: {serviceAccountName: %s, schedulerName: none,
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}},
  containers: [{name: c, image: none, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}]}}`, namespace, pod, account))
			args = append(args, "--bound-object-kind", "Pod", "--bound-object-name", pod)
		}
		return strings.TrimSpace(r.Kubectl(t, args...))
	}
	defer r.Kubectl(t, "delete", "pods", "-A", "-l", "test=token")
	// The request has no addresses, so even the right token joins nothing.
	join := func(node, token string) string {
		_, err := r.client.Sys().Join(t.Context(), &conclavev1.JoinRequest{Secret: token, NodeId: node, CertificateRequest: []byte("none")})
		return fmt.Sprint(err)
	}
	for _, c := range []struct{ name, node, token string }{
		{"account", "conclave-3", token("conclave", "default", "conclave-3", "conclave-join")},
		{"namespace", "conclave-4", token("other", "conclave", "conclave-4", "conclave-join")},
		{"audience", "conclave-4", token("conclave", "conclave", "conclave-4", "conclave")},
		{"pod", "conclave-4", token("conclave", "conclave", "conclave-9", "conclave-join")},
		{"node ID", "conclave-9", token("conclave", "conclave", "conclave-9", "conclave-join")},
		{"binding", "conclave-4", token("conclave", "conclave", "", "conclave-join")},
	} {
		if got := join(c.node, c.token); !strings.Contains(got, "no join rule admits") {
			t.Errorf("a token with another %s: %s", c.name, got)
		}
	}
	if got := join("conclave-4", token("conclave", "conclave", "conclave-4", "conclave-join")); !strings.Contains(got, "a node needs a peer") {
		t.Errorf("the right token: %s", got)
	}
}
