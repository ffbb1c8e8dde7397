//go:build accept && linux

package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsize"
)

const operatePage = "operate/kubernetes.md"

// release is the installed chart, with a client that uses its service.
type release struct {
	*kube.Node
	client *client.Client
}

func connect(t *testing.T, n *kube.Node) *release {
	t.Helper()
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(n.Home, "shares", name))
		check(t, err)
		return data
	}
	c, err := client.New(client.Config{
		Addresses: []string{n.Kubectl(t, "get", "-n", "conclave", "service/conclave", "-o", "jsonpath={.spec.clusterIP}:8210")},
		CA:        read("ca.crt"), Token: strings.TrimSpace(string(read("root-token"))),
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return n.Dial(ctx, "tcp", address) },
	})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return &release{n, c}
}

// await waits until all of a number of members serve and vote, and those named are newer than in
// before. It returns the incarnations.
func (r *release) await(t *testing.T, count int, before map[string]uint64, replaced ...string) (now map[string]uint64) {
	t.Helper()
	r.Wait(t, func() error {
		out, err := r.client.Sys().ListMembers(t.Context(), new(conclavev1.ListMembersRequest))
		now = map[string]uint64{}
		for _, m := range out.GetMembers() {
			if m.Reachable && m.Voter && !m.Sealed && (!slices.Contains(replaced, m.Id) || m.Incarnation > before[m.Id]) {
				now[m.Id] = m.Incarnation
			}
		}
		if len(now) != count || len(out.GetMembers()) != count {
			return fmt.Errorf("the members are %v: %v", out, err)
		}
		return nil
	})
	r.AwaitNodes(t)
	return now
}

// write writes secrets until verify is called, which reads all that were acknowledged.
func (r *release) write(t *testing.T) (verify func()) {
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	t.Cleanup(writing.Wait)
	var acknowledged []string
	failed := 0
	writing.Go(func() {
		for i := 0; sleep.For(ctx, 250*time.Millisecond); i++ {
			name := fmt.Sprint("load/", i)
			if _, err := r.client.KV("").Put(ctx, name, client.Bytes([]byte(name))); err == nil {
				acknowledged = append(acknowledged, name)
			} else if ctx.Err() == nil {
				failed++
			}
		}
	})
	return func() {
		stop()
		writing.Wait()
		t.Logf("%d writes were acknowledged, and %d failed", len(acknowledged), failed)
		if len(acknowledged) == 0 {
			t.Error("no write was acknowledged")
		}
		for _, name := range acknowledged {
			if _, err := r.client.KV("").Get(t.Context(), name); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
	}
}

func TestLifecycle(t *testing.T) {
	n := start(t)
	user := 1_000_000_000 + rand.N(1_000_000)
	began := time.Now()
	n.Install(t, "--set", fmt.Sprintf("user=%d,group=%[1]d", user))
	took := time.Since(began)
	r := connect(t, n)
	members := r.await(t, 3, nil)

	t.Run("install", func(t *testing.T) {
		if t.Logf("three nodes served after %v", took); took > testsize.Deadline(time.Minute) {
			t.Error("the installation took more than a minute")
		}
		if _, err := n.Try("", "kubectl", "exec", "-n", "conclave", "conclave-0", "--", "/bin/sh", "-c", ":"); err == nil {
			t.Error("the image has a shell")
		}
		follow(t, n, operatePage, "Automatic join")
		share, err := os.ReadFile(filepath.Join(n.Home, "shares", "share-1"))
		check(t, err)
		if all := n.Kubectl(t, "logs", "-n", "conclave", "conclave-0") + n.Kubectl(t, "get", "-A", "configmaps,pods", "-o", "yaml"); strings.Contains(all, strings.TrimSpace(string(share))) {
			t.Error("a key share is in Kubernetes")
		}
	})
	t.Run("other tokens", r.testOtherTokens)

	verify := r.write(t)
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	step("upgrade and deleted pod", func(t *testing.T) {
		follow(t, n, operatePage, "Upgrade")
		// With another fsGroup, the kubelet makes all files of the volumes accessible to the group.
		n.Upgrade(t, "--set", fmt.Sprint("group=", user+1))
		n.AwaitNodes(t)
		n.Kubectl(t, "delete", "-n", "conclave", "pod/conclave-1")
		if after := r.await(t, 3, nil); !maps.Equal(after, members) {
			t.Errorf("the members changed from %v to %v", members, after)
		}
	})
	step("deleted volumes", func(t *testing.T) {
		follow(t, n, operatePage, "Replace a volume")
		members = r.await(t, 3, members, "conclave-0")
		n.Kubectl(t, "delete", "-n", "conclave", "--wait=false", "persistentvolumeclaim/data-conclave-2")
		n.Kubectl(t, "delete", "-n", "conclave", "--grace-period=1", "pod/conclave-2")
		members = r.await(t, 3, members, "conclave-2")
	})
	step("scaling", func(t *testing.T) {
		follow(t, n, operatePage, "Scale up")
		r.await(t, 5, nil)
		_, err := n.Try("", "helm", "upgrade", "conclave", kube.Chart(), "-n", "conclave", "--reuse-values", "--set", "replicas=1")
		if err == nil || !strings.Contains(err.Error(), "lose the quorum") {
			t.Errorf("scaling from 5 to 1: %v", err)
		}
		follow(t, n, operatePage, "Scale down")
		r.await(t, 3, nil)
	})
	step("rule and admission", func(t *testing.T) {
		follow(t, n, operatePage, "Change the join rule")
		n.Run(t, "conclave", "login", "--addr", "conclave-0.conclave-nodes.conclave.svc.cluster.local")
		follow(t, n, operatePage, "Admit a removed node")
		r.await(t, 3, members, "conclave-2")
	})
	verify()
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
