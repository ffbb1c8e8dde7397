//go:build accept && linux

package workloads

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	restricted  = `securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}`
	failedLogin = "report-of-a-failed-login"
)

// service is an app in the namespace web-prod, whose Deployment gets its variables in one of two
// ways.
type service struct {
	site
	name     string
	injected bool
	// annotations are those of its pods, separated by commas.
	annotations string
}

func (s site) service(name string, injected bool) service {
	x := service{s, name, injected, own + "synced: " + name}
	s.conclave("app create web/" + name + " --env prod --identity k8s --turns --manifest " + name + ".yaml")
	if injected {
		s.kubectl("create serviceaccount -n web-prod " + name)
		x.annotations = fmt.Sprintf(`%[1]sinject: "true", %[1]srole: app.web.%[2]s.prod, %[1]senv: secret/web/%[2]s/prod/config`, own, name)
	}
	return x
}

func (x service) env(words string) string {
	return "env " + words + " --app web/" + x.name + " --env prod"
}

// apply can be repeated. Settings are those of the container.
func (x service) apply(replicas int, settings string) {
	source := ""
	if !x.injected {
		source = "envFrom: [{secretRef: {name: " + x.name + "}}], "
		x.kubectl("apply -f " + x.name + ".yaml")
	}
	x.node.Apply(x, fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, namespace: web-prod}
spec:
  replicas: %[2]d
  minReadySeconds: 2
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}, annotations: {%[3]s}}
    spec:
      serviceAccountName: %[1]s
      terminationGracePeriodSeconds: 3
      containers:
        - {name: app, %[4]s%[5]s, %[6]s}
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s, namespace: web-prod}
spec: {selector: {app: %[1]s}, ports: [{port: 8080}]}`, x.name, replicas, x.annotations, source, restricted, settings))
}

func (x service) pods(field string) []string {
	return strings.Fields(x.kubectl("get pods -n web-prod -l app=" + x.name + " -o jsonpath={.items[*]" + field + "}"))
}

func (s site) get(ip string) (string, error) {
	c := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DialContext: s.node.Dial, DisableKeepAlives: true}}
	r, err := c.Get("http://" + ip + ":8080")
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	return string(text), err
}

// awaitMode waits until there are three pods, and each responds with a mode.
func (x service) awaitMode(want string) {
	x.Helper()
	x.node.Wait(x, func() error {
		var got []string
		for _, ip := range x.pods(".status.podIP") {
			mode, _ := x.get(ip)
			got = append(got, mode)
		}
		if strings.Join(got, " ") != want+" "+want+" "+want {
			return fmt.Errorf("the pods respond with %q, not %s", got, want)
		}
		return nil
	})
}

// load fails the test when some requests in a row fail.
func (x service) load(inARow int) (stop func()) {
	ip := x.kubectl("get -n web-prod service/" + x.name + " -o jsonpath={.spec.clusterIP}")
	ctx, cancel := context.WithCancel(x.Context())
	var running sync.WaitGroup
	running.Go(func() {
		served := 0
		for failures := 0; ctx.Err() == nil; {
			if _, err := x.get(ip); err == nil {
				served, failures = served+1, 0
				time.Sleep(100 * time.Millisecond)
			} else if failures++; failures == inARow {
				x.Errorf("%d requests in a row have failed: %v", inARow, err)
			}
		}
		x.Logf("%d requests were served", served)
	})
	return func() { cancel(); running.Wait() }
}

func TestLifeCycle(t *testing.T) {
	s := site{T: t, node: kube.Start(t)}
	s.node.Install(t, "--set", chartValues+",sync.files=true")
	s.prepare()
	s.node.Apply(t, `{apiVersion: v1, kind: Service, metadata: {name: db, namespace: web-prod}, spec: {ports: [{port: 5432}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db, namespace: web-prod, labels: {kubernetes.io/service-name: db}},
 addressType: IPv4, ports: [{name: "", port: 5432}], endpoints: [{addresses: [`+kube.NodeIP+`]}]}`)
	s.together(map[string]func(site){
		"synced":   func(s site) { s.service("synced", false).changes() },
		"rotation": site.rotation,
	})
	if log := s.database.Log(); strings.Contains(log, failedLogin) {
		t.Errorf("a program's login has failed:\n%s", log[max(0, strings.Index(log, failedLogin)-1500):][:1600])
	}
	t.Run("outage", func(t *testing.T) { site{t, s.node, s.database}.outage() })
}

func (x service) changes() {
	role := "web.prod." + x.name
	x.database.Exec("CREATE ROLE " + x.name)
	x.node.Run(x, "conclave", "write", "database/roles/"+role, "db_name=shop", "default_ttl=5m", "max_ttl=5m", `creation_statements=CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' IN ROLE `+x.name)
	x.conclave(x.env("set --yes DB=postgres://" + databaseAddress + "/postgres?sslmode=disable --from database/creds/" + role))
	x.conclave(x.env("set --yes MODE=one"))
	x.apply(3, "image: "+appImage+", command: [/usr/bin/app, serve, $DB], ports: [{name: http, containerPort: 8080}], readinessProbe: {httpGet: {port: http}}")
	x.awaitRollout("web-prod", x.name)
	x.await("run with", "conclave "+x.env("rollout --wait"))
	x.awaitMode("one")
	// A request can reach a pod that is deleted or killed, because Kubernetes updates a Service
	// only afterward.
	defer x.load(15)()

	x.conclave(x.env("set --yes --wait MODE=two"))
	x.awaitMode("two")
	x.awaitFailure("exit status 2", "", "conclave "+x.env("set --yes --wait MODE=crash"))
	x.awaitMode("two")
	x.Log(x.conclave(x.env("rollout")))

	id := x.pods(".status.containerStatuses[0].containerID")[0]
	x.node.Run(x, "ctr", "-n", "k8s.io", "tasks", "kill", "--signal", "KILL", strings.TrimPrefix(id, "containerd://"))
	x.awaitMode("two")
	x.kubectl("delete pods -n conclave-system -l app.kubernetes.io/component=sync")
	x.conclave(x.env("set --yes --wait MODE=three"))
	x.awaitMode("three")

	accounts := func() []string {
		rows, err := x.database.Query(x.database.User, x.database.Password, "SELECT member::regrole::text FROM pg_auth_members WHERE roleid = '"+x.name+"'::regrole")
		x.must(err)
		return slices.Concat(rows...)
	}
	first := accounts()
	if len(first) == 0 {
		x.Fatalf("the service has none of the accounts %s", x.accounts())
	}
	x.node.Wait(x, func() error {
		if slices.ContainsFunc(accounts(), func(name string) bool { return slices.Contains(first, name) }) {
			return fmt.Errorf("one of %s was not replaced", first)
		}
		return nil
	})
	x.awaitMode("three")
}

func (s site) rotation() {
	const first = "first-password-of-the-test"
	s.database.Exec("CREATE ROLE shop LOGIN PASSWORD '" + first + "'")
	x := s.service("shop", false)
	x.conclave(x.env("set --yes DATABASE_URL=postgres://shop:" + first + "@db/postgres?sslmode=disable"))
	x.apply(2, "image: "+appImage+", args: [login, $DATABASE_URL]")
	x.kubectl("wait -n web-prod syncedsecret/shop --for condition=RolledOut --timeout 5m")
	x.node.Apply(x, `{apiVersion: batch/v1, kind: Job, metadata: {name: report, namespace: web-prod}, spec: {template: {spec: {restartPolicy: Never, containers: [
  {name: app, image: `+appImage+`, args: [login-until-term, $DATABASE_URL], envFrom: [{secretRef: {name: shop}}], `+restricted+`}]}}}}`)
	x.await("login: <nil>", "kubectl logs -n web-prod job/report")

	_, _ = x.node.Try("", "conclave", strings.Fields(x.env("schedule DATABASE_URL --every 30d --yes"))...) // it is not ready yet
	x.must(x.database.Script(x.conclave(x.env("schedule DATABASE_URL --sql"))))
	x.await("Ready", "conclave "+x.env("schedule DATABASE_URL --yes"))
	rotate := x.node.Command("conclave", strings.Fields(x.env("rotate DATABASE_URL --yes"))...)
	x.must(rotate.Start())
	x.await("waiting for Job report", "kubectl get -n web-prod syncedsecret/shop -o jsonpath={.status.conditions[1].message}")
	x.await("web-prod/Job report", "conclave "+x.env("rollout"))
	_ = rotate.Wait() // it gives up, because the Job does not end
	if _, err := x.database.Query("shop", first, "SELECT 1"); err != nil {
		x.Fatalf("the Job is locked out: %v", err)
	}
	x.kubectl("delete -n web-prod job/report")
	// The way back waits 6 minutes for the deleted Job, which may be restarting.
	testwait.Within(x, 12*time.Minute, func() error {
		if out := x.conclave(x.env("inspect DATABASE_URL")); !strings.Contains(out, "version 2 was rejected") {
			return fmt.Errorf("the way back has not ended:\n%s", out)
		}
		return nil
	})
	if _, err := x.database.Query("shop", first, "SELECT 1"); err == nil {
		x.Error("the former password still works")
	}

	// The oldest ReplicaSet is from before the rotation.
	oldest := strings.Fields(x.kubectl("rollout history -n web-prod deployment/shop"))[3]
	x.kubectl("rollout undo -n web-prod deployment/shop --to-revision " + oldest)
	x.awaitRollout("web-prod", "shop")
	x.await("login: <nil>", "kubectl logs -n web-prod deployment/shop")
	x.await("2 of 2 pods ready", "conclave "+x.env("rollout --wait"))
}

// outage has consumers without probes, and a file.
func (s site) outage() {
	synced, injected := s.service("queue", false), s.service("mailer", true)
	const program = `image: ` + kube.Busybox + `, command: [sh, -c, 'echo runs with $MODE $(cat $LICENSE_FILE); trap exit TERM; sleep 3600 & wait']`
	s.kubectl("delete -n web-prod deployment/synced deployment/shop --ignore-not-found")
	for _, x := range []service{synced, injected} {
		x.conclave(x.env("set --yes MODE=one"))
		x.conclave(x.env("set --yes --file LICENSE_FILE=@" + s.save("license", "five seats")))
	}
	apply := func() {
		synced.apply(1, program+", volumeMounts: [{name: conclave, mountPath: /var/run/conclave/queue}]}\n      volumes:\n        - {name: conclave, secret: {secretName: queue.files, optional: true}")
		injected.apply(1, program)
	}
	apply()
	s.kubectl("wait -n web-prod syncedsecret/queue --for condition=RolledOut --timeout 5m")
	s.awaitRollout("web-prod", "mailer")
	working := injected.pods(".metadata.name")

	s.conclave("operator seal --yes")
	s.kubectl("delete pods -n web-prod -l app=queue")
	s.await("runs with one five seats", "kubectl logs -n web-prod deployment/queue")
	s.kubectl("rollout restart -n web-prod deployment/mailer")
	s.await("Startup probe failed", "kubectl get events -n web-prod")
	if _, err := s.node.Try("", "kubectl", "rollout", "status", "-n", "web-prod", "deployment/mailer", "--timeout=10s"); err == nil || !slices.Contains(injected.pods(".metadata.name"), working[0]) {
		s.Fatal("the rollout has replaced the working pod with one that runs nothing")
	}

	s.unseal()
	s.awaitRollout("web-prod", "mailer")
	s.await("runs with one five seats", "kubectl logs -n web-prod deployment/mailer -c app")
	s.kubectl("wait -n web-prod syncedsecret/queue --for condition=Ready --timeout 5m")
	const generations = "get -n web-prod deployments -o jsonpath={.items[*].metadata.generation}"
	before := s.kubectl(generations)
	apply()
	apply()
	if after := s.kubectl(generations); after != before {
		s.Errorf("repeated applies have changed the generations from %s to %s", before, after)
	}
}

func (s site) unseal() {
	s.followText(sections(testguide.Document(s, "operate/kubernetes.md"), "Unseal", "Scale up"))
	s.node.AwaitNodes(s)
}
