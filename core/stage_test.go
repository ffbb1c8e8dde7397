package core_test

import (
	"crypto/x509"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/totp"
	"github.com/conclave-secrets/conclave/engine/transit"
)

// stage is a coretest.Stage on a node that can fail, for the tests of the request path and of
// several domains together.
type stage struct {
	coretest.Stage
	core *core.Core
	node *alone
	init *conclavev1.InitResponse
}

func request(t testing.TB) []byte {
	r, err := coretest.Request()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func parse(t testing.TB, der []byte) *x509.Certificate {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func setUp(t testing.TB, methods ...engine.Engine) *stage {
	return setUpCluster(t, "testcluster", methods...)
}

func setUpCluster(t testing.TB, id string, methods ...engine.Engine) *stage {
	node := new(alone)
	o := coretest.Options{Cluster: id, Engines: []engine.Engine{totp.Engine(), transit.Engine()}, Full: func() bool { return node.full }}
	o.Wrap = func(n *coretest.Node) (domain.Node, core.Peers) {
		node.Node, node.fsm, node.clock = n, n.FSM, n.Clock
		return node, node
	}
	for _, e := range append(methods, approle.Engine(), cert.Engine(), jwt.Engine()) {
		if e.Effects != nil {
			o.Engines = append(o.Engines, e)
		} else {
			o.Methods = append(o.Methods, e)
		}
	}
	s := coretest.New(t, o)
	return &stage{Stage: *s, core: s.Core, node: node, init: s.Init}
}

func (s *stage) unseal() *stage {
	s.Unseal()
	return s
}

func (s *stage) request(verb engine.Verb, path string, in proto.Message) *core.Request {
	return s.Request(verb, path, in)
}

func (s *stage) do(r *core.Request) (proto.Message, error) { return s.Do(r) }

func (s *stage) must(verb engine.Verb, path string, in proto.Message) proto.Message {
	s.Helper()
	return s.Must(verb, path, in)
}

func put(path, value string) *conclavev1.PutRequest {
	return &conclavev1.PutRequest{Path: path, Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(value)}}}
}

func (s *stage) get(path string) (string, error) {
	out, err := s.do(s.request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Path: path}))
	if err != nil {
		return "", err
	}
	return string(out.(*conclavev1.GetResponse).Value.GetBinary()), nil
}

func (s *stage) runJobs() (stop func()) { return s.RunJobs() }

var inVirtualTime = coretest.InVirtualTime
