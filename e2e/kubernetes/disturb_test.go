//go:build accept && linux

package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// pods changes when a node's pod is created or deleted.
func (r *release) pods() (string, error) {
	return r.Try("", "kubectl", "get", "pods", "-n", "conclave", "-l", "app.kubernetes.io/component=server", "-o",
		"jsonpath={.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}")
}

// kill kills the container of a pod, and waits until Kubernetes has noticed.
func (r *release) kill(pod string) error {
	return r.signal("conclave", pod, "containerStatuses", "KILL")
}

// signal stops the first container in a list of a pod's status.
func (r *release) signal(namespace, pod, list, signal string) error {
	const script = `namespace=$1 list=$2
status() { kubectl get -n "$namespace" "pod/$0" --ignore-not-found -o "jsonpath={.status.${list}[0].$1}"; }
id=$(status containerID) started=$(status state.running)
ctr -n k8s.io tasks kill --signal "$3" "${id#*//}"
while [[ $(status state.running) == "$started" ]]; do sleep 1; done`
	_, err := r.Try("", "timeout", "--foreground", "5m", "bash", "-ec", script, pod, namespace, list, signal)
	return err
}

// killDuring kills the container of a pod as soon as the action creates or deletes any pod.
func (r *release) killDuring(t *testing.T, pod string, action func()) {
	t.Helper()
	before, err := r.pods()
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	killed := make(chan error, 1)
	go func() {
		for sleep.For(ctx, time.Second) {
			if now, err := r.pods(); err == nil && now != before {
				killed <- r.kill(pod)
				return
			}
		}
		killed <- errors.New("the step changed no pod")
	}()
	action()
	check(t, <-killed)
}

// trace is a secret that was read exactly once, from one node.
type trace struct{ name, node string }

func (r *release) leaveTrace(t *testing.T, node string) {
	t.Helper()
	name := fmt.Sprintf("trace/%02d", len(r.traces))
	_, err := r.client.KV("").Put(t.Context(), name, client.Bytes([]byte(name)))
	check(t, err)
	_, err = dial(t, r.Node, "pod/"+node, ".status.podIP").KV("").Get(t.Context(), name)
	check(t, err)
	r.traces = append(r.traces, trace{name, node})
}

// checkTraces requires that each read has a reader and an audit entry. Only a node that was
// replaced may lack its entries, and the search must then say so.
func (r *release) checkTraces(t *testing.T, replaced ...string) {
	type entry struct{ Node, Verb, Path, Result string }
	type gap struct{ Node string }
	var found struct {
		Entries []entry
		Gaps    []gap
	}
	out := r.Run(t, "conclave", "audit", "search", "secret/trace/", "--since", "1d", "-o", "json")
	check(t, json.Unmarshal([]byte(out), &found))
	for _, read := range r.traces {
		listed := slices.Contains(found.Entries, entry{read.node, "read", "secret/data/" + read.name, "ok"})
		hasGap := slices.ContainsFunc(found.Gaps, func(g gap) bool { return strings.HasPrefix(g.Node, read.node) })
		if hasGap != slices.Contains(replaced, read.node) || !listed && !hasGap {
			t.Fatalf("the search is wrong about %v:\n%s", read, out)
		}
		r.Wait(t, func() error {
			all, err := r.client.KV("").Readers(t.Context(), read.name)
			if err == nil && (len(all.Readers) != 1 || all.Readers[0].Version != 1) {
				return fmt.Errorf("the readers of %v are %+v", read, all)
			}
			return err
		})
	}
}
