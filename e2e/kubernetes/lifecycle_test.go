//go:build accept && linux

package kubernetes

import (
	"context"
	"fmt"
	"maps"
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
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const operatePage = "operate/kubernetes.md"

// release is the installed chart, with a client that uses its service.
type release struct {
	*kube.Node
	client *client.Client
	traces []trace
}

func connect(t *testing.T, n *kube.Node) *release {
	t.Helper()
	return &release{Node: n, client: dial(t, n, "service/conclave", ".spec.clusterIP")}
}

// dial returns a client for the IP address in a field of an object.
func dial(t *testing.T, n *kube.Node, object, field string) *client.Client {
	t.Helper()
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(n.Home, "shares", name))
		check(t, err)
		return data
	}
	c, err := client.New(client.Config{
		Addresses: []string{n.Kubectl(t, "get", "-n", "conclave", object, "-o", "jsonpath={"+field+"}:8210")},
		CA:        read("ca.crt"), Token: strings.TrimSpace(string(read("root-token"))),
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return n.Dial(ctx, "tcp", address) },
	})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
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

// reject requires that Helm prints the reasons against an upgrade, and changes nothing that the
// pods depend on.
func (r *release) reject(t *testing.T, values string, reasons ...string) {
	t.Helper()
	state := func() string {
		return r.Kubectl(t, "get", "-n", "conclave", "statefulset/conclave", "configmap/conclave", "-o", "jsonpath={.items[*].spec} {.items[*].data}")
	}
	before := state()
	out, err := r.Try("", "helm", "upgrade", "conclave", kube.Chart(), "-n", "conclave", "--reset-then-reuse-values", "--set", values)
	for _, reason := range reasons {
		if err == nil || !strings.Contains(out+err.Error(), reason) {
			t.Fatalf("%s was not rejected with %q: %v\n%s", values, reason, err, out)
		}
	}
	if state() != before {
		t.Fatalf("%s changed the release", values)
	}
}

func TestLifecycle(t *testing.T) {
	n := start(t)
	n.InstallRelease(t, harness.NewestRelease)
	r := connect(t, n)
	members := r.await(t, 3, nil)
	verify := r.write(t)
	step := func(name string, run func(t *testing.T)) {
		r.leaveTrace(t, "conclave-1")
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	unchanged := func(t *testing.T) {
		t.Helper()
		if after := r.await(t, 3, nil); !maps.Equal(after, members) {
			t.Errorf("the members changed from %v to %v", members, after)
		}
	}
	const typo = `extraConfig=log_levle = "debug"`
	// An unchecked typo stops the rollout at conclave-2. The other pods must survive a restart.
	forceTypo := func(t *testing.T) {
		n.Upgrade(t, "--no-hooks", "--set", typo)
		n.Wait(t, func() error {
			_, err := n.Try("", "bash", "-c", "kubectl logs -n conclave conclave-2 | grep log_levle")
			return err
		})
		n.Kubectl(t, "annotate", "-n", "conclave", "pod/conclave-1", "refresh=volumes")
		check(t, r.kill("conclave-1"))
		n.Kubectl(t, "wait", "-n", "conclave", "--for=condition=Ready", "--timeout=5m", "pod/conclave-1", "pod/conclave-0")
	}
	step("typo and rollback to the release", func(t *testing.T) {
		r.reject(t, typo, "is not expected here")
		forceTypo(t)
		n.Run(t, "helm", "rollback", "conclave", "1", "-n", "conclave")
		unchanged(t)
	})
	step("upgrade from the release", func(t *testing.T) {
		r.reject(t, "image.tag=test", kube.AcceptSteps)
		// With another fsGroup, the kubelet makes all files of the volumes accessible to the group.
		r.killDuring(t, "conclave-0", func() { n.Upgrade(t, "--set", "group=1000", "--set", kube.AcceptSteps) })
		n.AwaitNodes(t)
		unchanged(t)
		r.leaveTrace(t, "conclave-0")
	})
	step("typo and revert", func(t *testing.T) {
		r.reject(t, typo+",storage.size=20Gi", "is not expected here", "seal.config and extraConfig", "storage.size cannot change")
		r.reject(t, "fullnameOverride=other", "renaming")
		forceTypo(t)
		r.reject(t, "extraConfig=,datacenter=east", "conclave-2 is not ready")
		n.Upgrade(t, "--set", "extraConfig=") // as Argo CD rolls back, with the hook
		unchanged(t)
	})
	step("restarted sidecar", r.restartSidecar)
	step("changed value", func(t *testing.T) {
		r.killDuring(t, "conclave-1", func() { follow(t, n, operatePage, "Upgrade") })
		unchanged(t)
	})
	step("deleted pod", func(t *testing.T) {
		r.killDuring(t, "conclave-2", func() { n.Kubectl(t, "delete", "-n", "conclave", "pod/conclave-1") })
		unchanged(t)
		r.checkTraces(t)
	})
	step("deleted volumes", func(t *testing.T) {
		r.killDuring(t, "conclave-1", func() { follow(t, n, operatePage, "Replace a volume") })
		members = r.await(t, 3, members, "conclave-0")
		n.Kubectl(t, "delete", "-n", "conclave", "--wait=false", "persistentvolumeclaim/data-conclave-2")
		n.Kubectl(t, "delete", "-n", "conclave", "--grace-period=1", "pod/conclave-2")
		members = r.await(t, 3, members, "conclave-2")
	})
	step("scale up", func(t *testing.T) {
		n.Kubectl(t, "scale", "-n", "conclave", "statefulset/conclave", "--replicas=4")
		r.reject(t, "replicas=5", "conflict")
		follow(t, n, operatePage, "Stop and start")
		r.await(t, 3, nil)
		r.killDuring(t, "conclave-0", func() { follow(t, n, operatePage, "Scale up") })
		r.await(t, 5, nil)
	})
	step("scale down", func(t *testing.T) {
		r.reject(t, "replicas=1", "lose the quorum")
		r.killDuring(t, "conclave-2", func() { follow(t, n, operatePage, "Scale down") })
		r.await(t, 3, nil)
	})
	step("rule and admission", func(t *testing.T) {
		follow(t, n, operatePage, "Change the join rule")
		n.Run(t, "conclave", "login", "--addr", "conclave-0.conclave-nodes.conclave.svc.cluster.local")
		follow(t, n, operatePage, "Admit a removed node")
		check(t, r.kill("conclave-1"))
		r.await(t, 3, members, "conclave-2")
	})
	r.checkSidecar(t)
	verify()
	r.checkTraces(t, "conclave-0")
}
