package server

import (
	"context"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Kubernetes describes the StatefulSet that a node runs in. The Helm chart writes it.
type Kubernetes struct {
	// Namespace is the Kubernetes namespace of the pods.
	Namespace string `hcl:"namespace"`
	// StatefulSet is the name of the StatefulSet. The ID of each node must be the name of its pod.
	StatefulSet string `hcl:"stateful_set"`
	// ServiceAccount is the service account of the pods.
	ServiceAccount string `hcl:"service_account"`
	// MaxReplicas is the number of pods in the [join rule](../operate/kubernetes.md#automatic-join)
	// that `conclave operator init` writes.
	MaxReplicas int `hcl:"max_replicas"`
	// JoinAddress is the address of the cluster's gRPC API for a node that joins, as host:port.
	JoinAddress string `hcl:"join_address"`
	// JoinTokenFile is the path of the pod's projected token with the audience `conclave-join`.
	JoinTokenFile string `hcl:"join_token_file"`
	// CAConfigMap is the name of an existing ConfigMap in which the leader publishes the CA
	// certificates. A node that joins trusts the cluster that the ConfigMap names.
	CAConfigMap string `hcl:"ca_config_map"`
	// CANamespaces are other namespaces that have a ConfigMap of that name. Default: none.
	CANamespaces []string `hcl:"ca_namespaces,optional"`

	api *kubeapi.Client
}

// The entries of the ConfigMap.
const (
	caEntry      = "ca.crt"
	clusterEntry = "cluster-id"
)

func (k *Kubernetes) check(nodeID string) (problems []error) {
	if k == nil {
		return nil
	}
	add := func(format string, args ...any) {
		problems = append(problems, fmt.Errorf("kubernetes."+format, args...))
	}
	if k.api == nil {
		k.api = kubeapi.Own()
	}
	if _, ok := k.ordinal(nodeID); !ok {
		add("stateful_set: node_id must be the name of one of its pods, such as %s-0", k.StatefulSet)
	}
	if k.MaxReplicas < 1 || k.MaxReplicas > joinrule.MaxNodes {
		add("max_replicas must be from 1 to %d", joinrule.MaxNodes)
	} else if err := joinrule.Check(k.joinRule()); err != nil {
		add("namespace, service_account or stateful_set: %w", err)
	}
	if _, _, err := net.SplitHostPort(k.JoinAddress); err != nil {
		add("join_address must be a hostname with a port, such as \"conclave:8210\"")
	}
	if !filepath.IsAbs(k.JoinTokenFile) {
		add("join_token_file must be an absolute path")
	}
	if slices.ContainsFunc(append([]string{k.CAConfigMap}, k.CANamespaces...), func(name string) bool { return !kubeapi.IsName(name) }) {
		add("ca_config_map and ca_namespaces must be names of Kubernetes objects")
	}
	return problems
}

func (k *Kubernetes) pod(ordinal int) string { return k.StatefulSet + "-" + strconv.Itoa(ordinal) }

func (k *Kubernetes) ordinal(nodeID string) (int, bool) {
	n, err := strconv.Atoi(strings.TrimPrefix(nodeID, k.StatefulSet+"-"))
	return n, err == nil && n >= 0 && k.pod(n) == nodeID
}

// joinRule is the rule of a new cluster, or nil outside Kubernetes.
func (k *Kubernetes) joinRule() *conclavev1.JoinRule {
	if k == nil {
		return nil
	}
	rule := &conclavev1.JoinRule{ServiceAccountNamespace: k.Namespace, ServiceAccountName: k.ServiceAccount}
	for n := range k.MaxReplicas {
		rule.NodeIds = append(rule.NodeIds, k.pod(n))
	}
	return rule
}

func (k *Kubernetes) review() joinrule.Review {
	if k == nil {
		return nil
	}
	return k.api.Review
}

// checkInit keeps a pod that has lost its volume from founding a second cluster.
func (k *Kubernetes) checkInit(ctx context.Context) error {
	if k == nil {
		return nil
	}
	m, err := k.api.ConfigMap(ctx, k.Namespace, k.CAConfigMap)
	if err != nil {
		return fault.Wrap(err, fault.Precondition, "cannot determine whether this installation already has a cluster: %s", err)
	}
	if id := m.Data[clusterEntry]; id != "" {
		return fault.New(fault.Precondition, "this installation already has the cluster %.40s, which this pod joins automatically once the cluster is unsealed. "+
			"If all nodes have lost their data, uninstall the Helm release and install it again", id)
	}
	return nil
}

const (
	// recheckCA is how often the leader repairs a ConfigMap that somebody has changed.
	recheckCA = 30 * time.Second
	// minReplicas is the smallest size that a cluster shrinks to automatically. An operator who
	// scales further wants to stop the nodes, not to discard their data.
	minReplicas = 3
	caAlarm     = "kubernetes-ca"
)

// publishCA keeps the ConfigMaps current while this node leads, sealed or not.
func (n *node) publishCA(ctx context.Context) error {
	var published *ca.Succession
	var due time.Time
	for n.cfg.Kubernetes != nil && sleep.For(ctx, 500*time.Millisecond) {
		// Until its shares are confirmed, a new cluster may still be discarded.
		if !n.cluster.IsLeader() || !n.identity.started() {
			n.cluster.Alarm(caAlarm, "")
			published = nil
			continue
		}
		all := n.identity.authorities()
		if all == published && time.Now().Before(due) {
			continue
		}
		published, due = all, time.Now().Add(recheckCA)
		text := ""
		if err := n.cfg.Kubernetes.publish(ctx, n.identity.Cluster, all); err != nil {
			text, due = "cannot publish the CA certificate for pods: "+err.Error(), time.Now().Add(5*time.Second)
		}
		n.cluster.Alarm(caAlarm, text)
	}
	return nil
}

func (k *Kubernetes) publish(ctx context.Context, cluster string, all *ca.Succession) (failed error) {
	entries := map[string]string{clusterEntry: cluster}
	for _, c := range all.Trusted() {
		entries[caEntry] += string(ca.EncodeCertificates(c.Raw))
	}
	for _, namespace := range append([]string{k.Namespace}, k.CANamespaces...) {
		m, err := k.api.ConfigMap(ctx, namespace, k.CAConfigMap)
		if other := m.Data[clusterEntry]; namespace == k.Namespace && other != "" && other != cluster {
			return fmt.Errorf("the ConfigMap %s names the cluster %.40s, so this installation has two clusters; delete the volumes and pods of one", k.CAConfigMap, other)
		}
		if err == nil && (m.Data[caEntry] != entries[caEntry] || m.Data[clusterEntry] != cluster) {
			m.Data = maps.Clone(entries)
			err = k.api.PatchConfigMap(ctx, namespace, k.CAConfigMap, m)
		}
		if err != nil && namespace == k.Namespace {
			return err
		}
		if err != nil { // one namespace must not hold up the others
			failed = err
		}
	}
	return failed
}

// followReplicas removes the nodes whose pods were scaled away, while this node leads.
func (n *node) followReplicas(ctx context.Context) error {
	k, warned := n.cfg.Kubernetes, ""
	for k != nil && sleep.For(ctx, 2*time.Second) {
		if !n.cluster.IsLeader() || !n.ready() {
			continue
		}
		err := n.retireScaledAway(ctx, k)
		if err != nil && !fault.Is(err, fault.Unavailable) && err.Error() != warned && ctx.Err() == nil {
			warned = err.Error()
			n.logger.Warn("cannot remove the nodes that were scaled away", "reason", warned)
		}
	}
	return nil
}

func (n *node) retireScaledAway(ctx context.Context, k *Kubernetes) error {
	for _, s := range n.cluster.Servers() {
		id := member.NodeID(s.ID)
		ordinal, ok := k.ordinal(id)
		if !ok || ordinal < minReplicas || s.Leader || s.Ready {
			continue
		}
		replicas, err := k.api.Replicas(ctx, k.Namespace, k.StatefulSet)
		if err != nil {
			return err
		}
		if replicas < minReplicas || ordinal < replicas {
			continue
		}
		if err := n.core.JoinRule.Retire(ctx, id); err != nil && !fault.Is(err, fault.Unavailable) {
			return err
		}
	}
	return nil
}
