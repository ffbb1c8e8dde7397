package scenario

import (
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// In returns the same caller in another namespace.
func (s *Stage) In(namespace string) *Stage {
	n := *s
	n.Namespace = namespace
	return &n
}

// NewNamespace creates a child namespace with the secret "secret/k", whose value names the
// namespace.
func (s *Stage) NewNamespace(name string) *Stage {
	s.Must(engine.Write, "sys/namespaces/"+name, new(conclavev1.CreateNamespaceRequest))
	n := s.In(strings.TrimPrefix(s.Namespace+"/"+name, "/"))
	n.Must(engine.Write, "sys/mounts/secret", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "secret", Type: "kv"}})
	n.Must(engine.Write, "secret/data/k", Put("k", "of "+n.Namespace))
	return n
}

// NamespaceShares gives a namespace three key shares, of which two unseal it.
func (s *Stage) NamespaceShares(namespace string) []string {
	in := &conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2}
	made := s.Must(engine.Write, "sys/namespaces-shares/"+namespace, in).(*conclavev1.NamespaceShares)
	s.Must(engine.Write, "sys/namespaces-shares/"+namespace, &conclavev1.ShareNamespaceRequest{Confirmation: made.Confirmation})
	return made.Shares
}

// SealNamespace seals a namespace that has key shares.
func (s *Stage) SealNamespace(namespace string) {
	s.Helper()
	if n := s.Must(engine.Write, "sys/namespaces-seal/"+namespace, new(conclavev1.EndNamespaceRequest)).(*conclavev1.Namespace); !n.Sealed {
		s.Fatalf("after sealing: %v", n)
	}
}

// UnsealNamespace submits one key share anonymously.
func (s *Stage) UnsealNamespace(namespace, text string) (*conclavev1.UnsealNamespaceResponse, error) {
	r := s.Request(engine.Write, "sys/namespaces-unseal/"+namespace, &conclavev1.UnsealNamespaceRequest{Share: text})
	r.Certificate, r.Token = nil, ""
	out, err := s.Do(r)
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.UnsealNamespaceResponse), nil
}

// Revisions returns the revision of each record in a namespace.
func (s *Stage) Revisions(id string) map[string]uint64 {
	root, ok := state.From(s.Node.FSM.State())
	if !ok {
		s.Fatal("the node is sealed")
	}
	v, ok := root.In(id)
	if !ok {
		s.Fatal("there is no such namespace any more")
	}
	all := map[string]uint64{}
	for path := range v.Scan("", "") {
		all[path] = v.RevisionOf(path)
	}
	return all
}
