//go:build accept && linux

package workloads

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	idleWorkloads, idleNamespaces = 200, 10
	// idleWindow is the lifetime of the controller's tokens.
	idleWindow = 10 * time.Minute
)

// The API server counts the requests of each FlowSchema.
const controllerFlow = `{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: conclave-sync}, spec: {
  matchingPrecedence: 500, priorityLevelConfiguration: {name: workload-low}, rules: [{
    subjects: [{kind: ServiceAccount, serviceAccount: {namespace: conclave-system, name: conclave-sync}}],
    resourceRules: [{verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"], clusterScope: true}],
    nonResourceRules: [{verbs: ["*"], nonResourceURLs: ["*"]}]}]}}`

const idleNamespace = `---
{apiVersion: v1, kind: Namespace, metadata: {name: NAMESPACE}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: shop, namespace: NAMESPACE}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: sync, namespace: NAMESPACE}, rules: [
  {apiGroups: [""], resources: [serviceaccounts/token], verbs: [create]},
  {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch]},
  {apiGroups: [""], resources: [pods], verbs: [list, watch]},
  {apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, patch]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: sync, namespace: NAMESPACE},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sync}, subjects: [{kind: ServiceAccount, name: conclave-sync, namespace: conclave-system}]}
`

// One node cannot run that many pods, and idle ones cause no request.
const idleWorkload = `---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME, namespace: NAMESPACE}, spec: {replicas: 0, selector: {matchLabels: {app: NAME}},
  template: {metadata: {labels: {app: NAME}}, spec: {containers: [{name: app, image: ` + kube.Busybox + `, envFrom: [{secretRef: {name: NAME}}]}]}}}}
---
{apiVersion: conclave-secrets.io/v1alpha1, kind: SyncedSecret, metadata: {name: NAME, namespace: NAMESPACE},
  spec: {serviceAccountName: shop, role: shop, path: secret/shop, workloads: [{kind: Deployment, name: NAME}]}}
`

func TestRequestsOfTheIdleController(t *testing.T) {
	testsize.Bench(t)
	s := site{T: t, node: kube.Start(t)}
	s.node.Install(t, "--set", "replicas=1,sync.enabled=true")
	s.conclave("auth enable kubernetes")
	s.conclave("write auth/kubernetes/config kubernetes_host=https://kubernetes.default.svc")
	s.node.Run(t, "conclave", "write", "sys/policies/acl/shop", `policy=path "secret/data/shop" { capabilities = ["read"] }`)
	s.conclave("write auth/kubernetes/role/shop audience=conclave token_policies=shop bound_service_account_names=shop bound_service_account_namespaces=*")
	s.conclave("kv put secret/shop LOG_LEVEL=info")
	manifests := controllerFlow + "\n"
	for i := range idleWorkloads {
		names := strings.NewReplacer("NAMESPACE", fmt.Sprint("team", i%idleNamespaces), "NAME", fmt.Sprint("shop", i))
		if i < idleNamespaces {
			manifests += names.Replace(idleNamespace)
		}
		manifests += names.Replace(idleWorkload)
	}
	s.node.Apply(t, manifests)
	harness.Figure(t, "200 synced Deployments without replicas in ten namespaces; the API server's count for ten minutes",
		"none", "the idle controller makes %d requests", s.idleRequests())
}

// idleRequests first changes the secret, which shows that the controller serves every resource.
func (s site) idleRequests() int {
	s.conclave(fmt.Sprint("kv put secret/shop LOG_LEVEL=", time.Now().Unix()))
	version := strings.TrimSpace(s.conclave("read secret/metadata/shop --field current_version"))
	testwait.Within(s, 10*time.Minute, func() error {
		confirmed := s.kubectl("get syncedsecrets -A -o", `jsonpath={range .items[*]}<{.status.confirmedVersion}>{end}`)
		if n := strings.Count(confirmed, "<"+version+">"); n != idleWorkloads {
			return fmt.Errorf("%d resources have confirmed version %s", n, version)
		}
		return nil
	})
	<-time.After(30 * time.Second)
	before := s.controllerRequests()
	<-time.After(idleWindow)
	return s.controllerRequests() - before
}

var flowCount = regexp.MustCompile(`apiserver_flowcontrol_dispatched_requests_total\{flow_schema="conclave-sync".*\} (\d+)`)

func (s site) controllerRequests() int {
	found := flowCount.FindStringSubmatch(s.kubectl("get --raw /metrics"))
	if found == nil {
		s.Fatal("the API server has counted no request of the controller")
	}
	count, err := strconv.Atoi(found[1])
	s.must(err)
	return count
}

// A port forward takes the place of a load balancer, and the commands that only wait do not count.
func TestCommandsToATeammatesDeployment(t *testing.T) {
	testsize.Bench(t)
	s := site{T: t, node: kube.Start(t)}
	s.node.Run(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "holder")
	key, err := os.ReadFile(filepath.Join(s.node.Home, "holder.pub"))
	s.must(err)
	s.save("shop.env", "LOG_LEVEL=info\n")
	s.save("namespace.yaml", "---\n"+`{apiVersion: v1, kind: Namespace, metadata: {name: web-dev}}`)
	s.save("shop.yaml", "---\n"+`{apiVersion: apps/v1, kind: Deployment, metadata: {name: shop, namespace: web-dev}, spec: {selector: {matchLabels: {app: shop}}, template: {
  metadata: {labels: {app: shop}}, spec: {containers: [{name: app, image: `+kube.Busybox+`, command: [sh, -c, 'echo runs with $LOG_LEVEL; sleep 3600'], envFrom: [{secretRef: {name: shop}}]}]}}}}`)
	commands := 0
	typed := func(words string, more ...string) *exec.Cmd {
		commands++
		all := append(strings.Fields(words), more...)
		return s.node.Command(all[0], all[1:]...)
	}
	run := func(words string, more ...string) string {
		t.Helper()
		out, err := typed(words, more...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", words, err, out)
		}
		return string(out)
	}
	accept := func(output, context string) {
		invitation := regexp.MustCompile(`cv-invite\S+`).FindString(output)
		harness.AcceptInvitation(t, typed("conclave login --timeout 2m --context "+context), invitation, "silver bucket under the stairs")
	}

	run("helm install conclave -n conclave --create-namespace --set image.tag=test,resources.requests.cpu=10m,replicas=1,address=127.0.0.1:18210,backup.enabled=true,sync.enabled=true", kube.Chart())
	s.node.AwaitRunning(t, "conclave", "conclave-0")
	setup := run("kubectl exec -n conclave conclave-0 -- conclave operator setup --operator ada --team web --seal shares --recipient", strings.TrimSpace(string(key)))
	s.node.AwaitNodes(t)
	forward := s.node.Command("kubectl", "port-forward", "-n", "conclave", "service/conclave", "18210:8210")
	s.must(forward.Start())
	go func() { _ = forward.Wait() }() // it ends with the node
	s.await("", "bash -c", "</dev/tcp/127.0.0.1/18210")
	accept(setup, "ada")
	accept(run("conclave team add web sam --role admin --env dev,staging,prod --invite --context ada-ops"), "sam")
	run("conclave app create web/shop --env dev --identity k8s --manifest conclave.yaml --yes --context sam")
	run("conclave env import shop.env --app web/shop --env dev --yes --context sam")
	run("kubectl apply -f namespace.yaml -f conclave.yaml -f shop.yaml")
	s.await("runs with info", "kubectl logs -n web-dev deployment/shop")
	harness.Figure(t, "the commands of an operator and an invited team admin, from helm install to a Deployment that runs with its variables",
		"at most 8", "%d commands", commands)
}
