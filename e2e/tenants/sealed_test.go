//go:build linux

package tenants

import (
	"encoding/json"
	"errors"
	"log/slog"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// site is a cluster that stops and starts again, with an operator at each node.
type site struct {
	*testing.T
	options devcluster.Options
	*devcluster.Cluster
}

func (s *site) start() {
	s.Helper()
	var err error
	if s.Cluster, err = devcluster.Start(s.Context(), s.options); err != nil {
		s.Fatal(err)
	}
}

// at returns a client of one node for a namespace, which does not wait for it to open.
func (s *site) at(node int, namespace string) *client.Client {
	config := s.Config
	config.Addresses, config.Namespace, config.FailFast = config.Addresses[node:node+1], namespace, true
	return clienttest.Connect(s, config)
}

func (s *site) must(node int, path string, input, output any) {
	s.Helper()
	out, err := s.at(node, "").Call(s.Context(), "write", path, input)
	if err == nil && output != nil {
		err = json.Unmarshal(out, output)
	}
	if err != nil {
		s.Fatal(path, err)
	}
}

// transfer hands leadership to another node.
func (s *site) transfer() {
	s.Helper()
	if _, err := clienttest.Connect(s, s.Config).Sys().TransferLeadership(s.Context(), new(conclavev1.TransferLeadershipRequest)); err != nil {
		s.Fatal(err)
	}
}

// sealed checks that no node opens the namespaces.
func (s *site) sealed(when string) {
	s.Helper()
	for node := range 3 {
		for _, name := range []string{"team", "team/inner"} {
			if _, err := s.at(node, name).KV("secret").Get(s.Context(), "app"); !errors.Is(err, client.ErrSealed) {
				s.Errorf("%s, node %d answers for %s: %v", when, node+1, name, err)
			}
		}
		if _, err := s.at(node, "stays").KV("secret").Get(s.Context(), "app"); err != nil {
			s.Errorf("%s, node %d does not answer for the namespace beside: %v", when, node+1, err)
		}
	}
}

// TestSealedNamespaceOpensForItsHoldersAlone seals one of two namespaces, with one in it. Operators
// who have all disks and shares of the cluster do not open it, and its holders do, at any node and
// after everything has started anew.
func TestSealedNamespaceOpensForItsHoldersAlone(t *testing.T) {
	t.Parallel()
	log := new(journal)
	s := &site{T: t, options: devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(3), Logger: slog.New(slog.NewTextHandler(log, nil))}}
	s.start()
	defer func() { _ = s.Stop() }()
	for _, name := range []string{"stays", "team", "team/inner"} {
		in, own := "", name
		if name == "team/inner" {
			in, own = "team", "inner"
		}
		if _, err := s.at(0, in).Call(t.Context(), "write", "sys/namespaces/"+own, nil); err != nil {
			t.Fatal(err)
		}
		c := s.at(0, name)
		if _, err := c.Call(t.Context(), "write", "sys/mounts/secret", map[string]string{"type": "kv-v2"}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("the secret of "+name+"!"))); err != nil {
			t.Fatal(err)
		}
	}
	var holders struct {
		Shares       []string
		Confirmation string
	}
	s.must(0, "sys/namespaces-shares/team", map[string]int{"shares": 3, "threshold": 2}, &holders)
	s.must(0, "sys/namespaces-shares/team", map[string]string{"confirmation": holders.Confirmation}, nil)

	s.must(1, "sys/namespaces-seal/team", nil, nil)
	s.sealed("right after")
	log.forgotten(t)
	s.transfer()
	s.sealed("under another leader")

	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	for node, th := range rob(t, s.Cluster, s.Config.Cluster) {
		if !th.has("the secret of stays!") {
			t.Errorf("%s: the thief does not even find what is open", node)
		}
		if th.has("the secret of team!") || th.has("the secret of team/inner!") {
			t.Errorf("%s: the secrets of the sealed namespace can be opened", node)
		}
	}
	s.start()
	s.sealed("after a restart")

	var answer struct {
		Sealed   bool
		Progress int
	}
	give := func(node, share, progress int) {
		t.Helper()
		s.must(node, "sys/namespaces-unseal/team", map[string]string{"share": holders.Shares[share]}, &answer)
		if answer.Progress != progress || answer.Sealed != (progress < 2) {
			t.Fatalf("share %d at node %d: %+v", share+1, node+1, answer)
		}
	}
	give(0, 0, 1)
	s.transfer() // and with it the share is forgotten
	give(1, 2, 1)
	s.sealed("with one share of two")
	give(2, 0, 2)
	for node := range 3 {
		for _, name := range []string{"team", "team/inner"} {
			got, err := s.at(node, name).KV("secret").Get(t.Context(), "app")
			if err != nil || string(got.Bytes()) != "the secret of "+name+"!" {
				t.Errorf("node %d answers for %s: %v, %v", node+1, name, got, err)
			}
		}
	}
}
