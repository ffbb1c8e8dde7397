package scenarios_test

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/kubernetes"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Who looks after a tenant's auth methods names the servers that are asked about callers. They also
// wrote the setting that permits services on loopback.
func TestTenantsReachNothingOnTheNodes(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, kubernetes.Engine()).Unseal()
	s.Must(engine.Write, "sys/namespaces/team", &conclavev1.CreateNamespaceRequest{})
	team := *s
	team.Namespace = "team"
	for kind, config := range map[string]proto.Message{
		"cert": &conclavev1.CertConfig{AllowLoopback: true}, "jwt": &conclavev1.JWTConfig{JwksUrl: "http://127.0.0.1:1", AllowLoopback: true},
		"kubernetes": &conclavev1.KubernetesConfig{KubernetesHost: "http://127.0.0.1:1", AllowLoopback: true},
	} {
		team.Must(engine.Write, "sys/auth/"+kind, &conclavev1.EnableAuthMethodRequest{Type: kind})
		if _, err := team.Do(team.Request(engine.Write, "auth/"+kind+"/config", config)); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestNamespacesAreApart(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	in := func(namespace string) *scenario.Stage { n := *s; n.Namespace = namespace; return &n }
	s.Must(engine.Write, "sys/namespaces/team", &conclavev1.CreateNamespaceRequest{})
	team := in("team")
	team.Must(engine.Write, "sys/namespaces/api", &conclavev1.CreateNamespaceRequest{})
	api := in("team/api")
	mount := &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "secret", Type: "kv"}}
	for _, n := range []*scenario.Stage{team, api} {
		if _, err := n.Get("k"); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a new namespace has secrets: %v", err)
		}
		n.Must(engine.Write, "sys/mounts/secret", mount)
		n.Must(engine.Write, "secret/data/k", scenario.Put("k", "of "+n.Namespace))
	}
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "of root"))
	for _, n := range []*scenario.Stage{s, team, api} {
		if v, err := n.Get("k"); err != nil || n.Namespace != "" && v != "of "+n.Namespace {
			t.Fatalf("%q: got %q, %v", n.Namespace, v, err)
		}
	}
	if _, err := team.Do(team.Request(engine.Write, "sys/seal", &conclavev1.SealRequest{})); !fault.Is(err, fault.NotFound) {
		t.Fatalf("a namespace seals the cluster: %v", err)
	}

	// A token of a namespace opens nothing above it, and one from above works below as far as its
	// policies go.
	token := func(n *scenario.Stage) string {
		n.Must(engine.Write, "sys/policies/acl/all", &conclavev1.WritePolicyRequest{Policy: `path "secret/*" { capabilities = ["read"] }`})
		return n.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"all"}, NoParent: true}).(*conclavev1.LoginResponse).Token
	}
	read := func(n *scenario.Stage, token string) error {
		r := n.Request(engine.Read, "secret/data/k", &conclavev1.GetRequest{Path: "k"})
		r.Certificate, r.Token = nil, token
		_, err := n.Do(r)
		return err
	}
	ofTeam := token(team)
	if err := read(team, ofTeam); err != nil {
		t.Fatal(err)
	}
	if err := read(s, ofTeam); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("a token reads above its namespace: %v", err)
	}
	if err := read(api, ofTeam); !fault.Is(err, fault.Denied) {
		t.Fatalf("a token reads below its namespace without a rule for it: %v", err)
	}

	before := s.Node.FSM.State().Len()
	receipt := s.Must(engine.Delete, "sys/namespaces/team", &conclavev1.EndNamespaceRequest{}).(*conclavev1.DestructionReceipt)
	digest := sha256.Sum256(receipt.Statement)
	if !ecdsa.VerifyASN1(scenario.Certificate(t, receipt.Authority).PublicKey.(*ecdsa.PublicKey), digest[:], receipt.Signature) {
		t.Fatal("the receipt is not signed by the authority")
	}
	for _, n := range []*scenario.Stage{team, api} {
		if _, err := n.Get("k"); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a deleted namespace answers: %v", err)
		}
	}
	defer s.RunJobs()()
	testwait.Eventually(t, func() error {
		if n := s.Node.FSM.State().Len(); n > before-8 {
			return fault.New(fault.Internal, "%d records remain of %d", n, before)
		}
		return nil
	})
}

// Policies know a namespace by its name at the beginning of a path. If that was a mount's too, who
// may use the one could use the other.
func TestNamespacesAreBesideMounts(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	mount := func(path string) error {
		_, err := s.Do(s.Request(engine.Write, "sys/mounts/"+path, &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: path, Type: "kv"}}))
		return err
	}
	if err := mount("team/app"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"team", "secret", "sys", "auth", "identity", "cubbyhole"} {
		if _, err := s.Do(s.Request(engine.Write, "sys/namespaces/"+name, new(conclavev1.CreateNamespaceRequest))); !fault.Is(err, fault.AlreadyExists) {
			t.Errorf("a namespace %s beside the mounts: %v", name, err)
		}
	}
	s.Must(engine.Write, "sys/namespaces/tea", new(conclavev1.CreateNamespaceRequest))
	for path, want := range map[string]fault.Kind{"tea": fault.AlreadyExists, "tea/app": fault.AlreadyExists, "identity": fault.Invalid, "cubbyhole/x": fault.Invalid} {
		if err := mount(path); !fault.Is(err, want) {
			t.Errorf("a mount at %s: %v", path, err)
		}
	}
	if err := mount("teapot"); err != nil {
		t.Error(err)
	}
}

// A namespace could be made in each other one, so that calls took ever longer ways.
func TestNamespacesLieOnlySoDeep(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	deep := s.In("")
	for range 8 {
		deep = deep.NewNamespace("n")
	}
	create := deep.Request(engine.Write, "sys/namespaces/n", new(conclavev1.CreateNamespaceRequest))
	if _, err := deep.Do(create); !fault.Is(err, fault.Invalid) {
		t.Errorf("the ninth one in each other: %v", err)
	}
	whole := s.Request(engine.Write, deep.Namespace+"/sys/namespaces/n", new(conclavev1.CreateNamespaceRequest))
	if _, err := s.Do(whole); !fault.Is(err, fault.Invalid) {
		t.Errorf("the same by its path: %v", err)
	}
	deep.Must(engine.Write, "secret/data/k", scenario.Put("k", "v"))
}
