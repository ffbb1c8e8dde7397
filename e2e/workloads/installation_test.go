//go:build accept && linux

package workloads

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
)

// laptop runs conclave without the DNS of Kubernetes.
func (s site) laptop(words string) *exec.Cmd {
	const script = `mount --bind nsswitch.conf /etc/nsswitch.conf && mount --bind resolv.conf /etc/resolv.conf && exec conclave "$@"`
	return s.node.Command("unshare", append([]string{"--mount", "sh", "-c", script, "-"}, strings.Fields(words)...)...)
}

func (s site) onLaptop(words string) string {
	s.Helper()
	out, err := s.laptop(words + " --context ops").CombinedOutput()
	if err != nil {
		s.Fatalf("conclave %s: %v\n%s", words, err, out)
	}
	return string(out)
}

func TestSetupAndExternalCluster(t *testing.T) {
	s := site{T: t, node: kube.Start(t)}
	s.save("nsswitch.conf", "hosts: files\n")
	s.save("resolv.conf", "nameserver 127.0.0.1\n")
	s.node.Namespace(t, "conclave")
	s.node.Upgrade(t, "--set", "replicas=1,address=127.0.0.1:18210,backup.enabled=true")
	s.node.AwaitRunning(t, "conclave", "conclave-0")
	s.node.Run(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "holder")
	key, err := os.ReadFile(filepath.Join(s.node.Home, "holder.pub"))
	s.must(err)
	out := s.kubectl("exec -n conclave conclave-0 -- conclave operator setup --operator ada --team web --seal shares --recipient", strings.TrimSpace(string(key)))
	s.node.AwaitNodes(t)
	forward := s.node.Command("kubectl", "port-forward", "-n", "conclave", "service/conclave", "18210:8210")
	s.must(forward.Start())
	go func() { _ = forward.Wait() }() // it ends with the node
	s.await("", "bash -c", "</dev/tcp/127.0.0.1/18210")

	harness.AcceptInvitation(t, s.laptop("login --timeout 2m"), regexp.MustCompile(`cv-invite\S+`).FindString(out), "silver bucket under the stairs")
	if methods := s.onLaptop("auth list"); !strings.Contains(methods, "kubernetes/") {
		t.Errorf("setup has not enabled the Kubernetes method:\n%s", methods)
	}
	s.onLaptop("breakglass setup --approvers ada --threshold 1 --yes")
	if report := s.onLaptop("breakglass drill"); !strings.Contains(report, "Not verified") {
		t.Errorf("the drill claims to have reached each node:\n%s", report)
	}
	s.external()
}

// external renders a second release, as a GitOps tool does for another Kubernetes cluster.
func (s site) external() {
	s.node.Namespace(s, "edge")
	s.save("ca.crt", s.kubectl(`get -n conclave configmap/conclave-ca -o jsonpath={.data.ca\.crt}`))
	apply := func() {
		s.node.Apply(s, s.node.Run(s, "helm", "template", "conclave", kube.Chart(), "-n", "edge", "--kube-version", "1.34.0", "--set-file", "external.ca=ca.crt",
			"--set", "image.tag=test,sync.enabled=true,injector.enabled=true,injector.replicas=1,external.address="+kube.Service+":8210"))
	}
	apply()
	s.awaitRollout(system, "conclave-injector")
	s.node.Run(s, "sh", "-c", "openssl pkey -pubout -in ../api.key >signer.pem")
	s.onLaptop("auth enable jwt --path edge")
	s.onLaptop("write auth/edge/config jwt_validation_pubkeys=@signer.pem")
	s.onLaptop("app create web/shop --env dev --identity k8s --auth-path edge --subject pr-*/shop --manifest shop.yaml --yes")
	s.onLaptop("env set --yes --app web/shop --env dev MODE=shared")
	s.onLaptop("env set --yes --app web/shop --env dev --preview pr-42 MODE=preview")
	s.node.Run(s, "sed", "-i", "s,/config,/previews/pr-42,", "shop.yaml")
	for _, namespace := range []string{"pr-42", "other"} {
		s.node.Namespace(s, namespace)
		s.kubectl("apply -f shop.yaml -n " + namespace)
	}
	const pod = `{apiVersion: v1, kind: Pod, spec: {serviceAccountName: shop, containers: [{name: app, image: ` + kube.Busybox + `, ` + restricted + `, command: [sh, -c, 'echo runs with $MODE; sleep 3600']`
	s.node.Apply(s, pod+`, envFrom: [{secretRef: {name: shop}}]}]}, metadata: {name: synced, namespace: pr-42}}`)
	s.await("runs with preview", "kubectl logs -n pr-42 synced")
	s.await("Failed", "kubectl get -n other syncedsecret/shop -o jsonpath={.status.conditions[0].reason}")
	if secrets := s.kubectl("get -n other secrets -o name"); secrets != "" {
		s.Errorf("another namespace got %s", secrets)
	}

	apply()
	s.node.Apply(s, pod+`}]}, metadata: {name: injected, namespace: pr-42, annotations: {`+own+`inject: "true", `+own+`auth-path: auth/edge, `+own+`role: app.web.shop.dev, `+
		own+`env: secret/web/shop/dev/previews/pr-42}}}`)
	s.await("runs with preview", "kubectl logs -n pr-42 injected -c app")
}
