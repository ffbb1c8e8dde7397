package core_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// stage is an unsealed core on a node alone, with its first operator.
type stage struct {
	testing.TB
	core     *core.Core
	node     *alone
	operator *x509.Certificate
	init     *conclavev1.InitResponse
	audit    string
	log      *audit.Log
	logged   bytes.Buffer
	// namespace is where requests go.
	namespace string
	bearer    string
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
	s := &stage{TB: t, audit: t.TempDir()}
	f := fsm.New(fsm.Options{Logger: slog.New(slog.DiscardHandler)})
	log, err := audit.Open(audit.Options{Dir: s.audit, Node: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	s.log = log
	t.Cleanup(func() { _ = log.Close() })
	// The cluster's clock is behind the machine's, so that a test can tell which of them a time
	// came from.
	s.node = &alone{Node: &coretest.Node{FSM: f}, fsm: f, clock: time.Now().Add(-3 * time.Second)}
	engines := []engine.Engine{kv.Engine(), kv1.Engine()}
	methods = slices.DeleteFunc(methods, func(e engine.Engine) bool {
		if e.Effects != nil {
			engines = append(engines, e)
		}
		return e.Effects != nil
	})
	s.core = core.New(core.Config{
		ID: "n1", Incarnation: 1, FSM: f, Audit: log, Engines: engines, Peers: s.node, Logger: slog.New(slog.NewTextHandler(&s.logged, nil)),
		Methods:     append(methods, approle.Engine(), cert.Engine(), jwt.Engine()),
		AdoptFormat: func(uint32) error { return nil },
		Full:        func() bool { return s.node.full },
	})
	s.core.Join(s.node)
	t.Cleanup(s.checkKinds)
	authority, err := ca.New(id, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s.init, err = coretest.Init(t.Context(), s.core, authority)
	if err != nil {
		t.Fatal(err)
	}
	s.operator = parse(t, s.init.Certificate)
	return s
}

func (s *stage) unseal() *stage {
	if err := coretest.Unseal(s.Context(), s.core, s.init); err != nil {
		s.Fatal(err)
	}
	if s.core.Sealed() {
		s.Fatal("two of three shares have not unsealed the node")
	}
	return s
}

func (s *stage) request(verb engine.Verb, path string, in proto.Message) *core.Request {
	return &core.Request{ID: state.NewID(), Edge: "test", Certificate: s.operator, Token: s.bearer, Namespace: s.namespace, Ops: []core.Op{{Verb: verb, Path: path, Input: in}}}
}

func (s *stage) do(r *core.Request) (proto.Message, error) {
	results, _, err := s.core.Do(s.Context(), r)
	if err != nil {
		return nil, err
	}
	return results[0].Output, nil
}

func (s *stage) must(verb engine.Verb, path string, in proto.Message) proto.Message {
	s.Helper()
	out, err := s.do(s.request(verb, path, in))
	if err != nil {
		s.Fatalf("%s %s: %v", verb, path, fault.Detail(err))
	}
	return out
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

// runJobs runs the leader's jobs until the function that it returns is called.
func (s *stage) runJobs() (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var jobs sync.WaitGroup
	for _, job := range s.core.Jobs() {
		jobs.Go(func() {
			if err := job.Run(ctx, 1); err != nil && ctx.Err() == nil {
				s.Error(err)
			}
		})
	}
	return func() {
		cancel()
		jobs.Wait()
	}
}

// run keeps the core going until the test ends.
func (s *stage) run() {
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan error)
	go func() { done <- s.core.Run(ctx) }()
	s.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			s.Error(err)
		}
	})
}

// inVirtualTime runs a test whose jobs wait without real time passing. It cannot use the network.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		// Virtual time begins in 2000, earlier than the clock of any cluster can be.
		<-time.After(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		test(t)
	})
}
