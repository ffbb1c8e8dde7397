package coretest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/events"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
	"github.com/conclave-secrets/conclave/server/features"
)

// Stage is an initialized single-node cluster and a caller, by default its first operator. A copy
// with other credentials or another namespace is another caller of the same cluster.
type Stage struct {
	testing.TB
	undeclared *atomic.Bool
	Core       *core.Core
	Node       *Node
	// Services are what core has offered to the features, and Features what they have added.
	Services *core.Services
	Features core.Features
	// Init has the key shares and the root token.
	Init     *conclavev1.InitResponse
	AuditDir string
	AuditLog *audit.Log
	// Logged is the server log.
	Logged *bytes.Buffer

	// Operator, Bearer and Namespace are the certificate, token and namespace of requests.
	Operator  *x509.Certificate
	Bearer    string
	Namespace string
}

// Options configure a Stage. All are optional.
type Options struct {
	// Cluster is the cluster ID. The default is "testcluster".
	Cluster string
	// Engines are available in addition to both KV engines, which they may include. Methods are the
	// auth methods.
	Engines, Methods []engine.Engine
	// Wrap returns what core uses in place of the node, to inject faults or simulate other nodes.
	// Without it, the test must not add members.
	Wrap func(*Node) (domain.Node, core.Peers)
	// Full reports whether the disk is full.
	Full func() bool
	// Sinks are those of the node's configuration.
	Sinks auditsink.Config
	// Seals are those of the node's configuration.
	Seals seals.Config
	// TokenFiles are those of the node's configuration.
	TokenFiles map[string]secretsync.TokenFile
	// Domains returns domains to register in addition to the features.
	Domains func(*core.Services) []domain.Domain
}

// New returns a sealed cluster with a KV engine at "secret/". At the end of the test, it checks
// that every stored record of a domain has a declared kind.
func New(t testing.TB, o Options) *Stage {
	t.Helper()
	s := &Stage{TB: t, undeclared: new(atomic.Bool), AuditDir: t.TempDir(), Logged: new(bytes.Buffer)}
	var err error
	if s.AuditLog, err = audit.Open(audit.Options{Dir: s.AuditDir, Node: "n1"}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.AuditLog.Close() })
	// The cluster's clock is behind the machine's, so that a test can tell which of them a time
	// came from.
	s.Node = &Node{FSM: fsm.New(fsm.Options{Logger: slog.New(slog.DiscardHandler)}), Clock: time.Now().Add(-3 * time.Second)}
	node, peers := domain.Node(s.Node), core.Peers(nil)
	if o.Wrap != nil {
		node, peers = o.Wrap(s.Node)
	}
	s.Core = core.New(core.Config{
		ID: "n1", Incarnation: 1, PeerAddress: "h:1", FSM: s.Node.FSM, Audit: s.AuditLog, Peers: peers, Logger: slog.New(slog.NewTextHandler(serverLog{s}, nil)),
		Engines: append([]engine.Engine{kv.Engine(), kv1.Engine()}, o.Engines...), Methods: o.Methods,
		AdoptFormat: func(uint32) error { return nil }, Full: o.Full, Sinks: o.Sinks, Seals: o.Seals,
		Features: func(services *core.Services) core.Features {
			s.Services, s.Features = services, features.Config{TokenFiles: o.TokenFiles}.Build(services)
			if o.Domains != nil {
				s.Features.Domains = append(s.Features.Domains, o.Domains(services)...)
			}
			return s.Features
		},
	})
	s.Core.Join(node)
	t.Cleanup(s.checkKinds)
	authority, err := ca.New(cmp.Or(o.Cluster, "testcluster"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if s.Init, err = Init(t.Context(), s.Core, authority); err != nil {
		t.Fatal(err)
	}
	if s.Operator, err = x509.ParseCertificate(s.Init.Certificate); err != nil {
		t.Fatal(err)
	}
	return s
}

// ExpectUndeclared lets a test attempt undeclared writes.
func (s *Stage) ExpectUndeclared() { s.undeclared.Store(true) }

// serverLog keeps the server log, and fails the test if an event does not match the catalog, or
// a write is undeclared.
type serverLog struct{ s *Stage }

func (l serverLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(events.Undocumented)) || bytes.Contains(line, []byte(guard.Undeclared)) && !l.s.undeclared.Load() {
		l.s.Errorf("%s", line)
	}
	return l.s.Logged.Write(line)
}

func (s *Stage) checkKinds() {
	root, unsealed := state.From(s.Node.FSM.State())
	if !unsealed {
		return
	}
	kinds := s.Core.Kinds()
	for v := range root.Namespaces() {
		for path := range v.Scan("core/", "") {
			if kinds.Of(path) == nil {
				s.Errorf("the record %q has no kind: declare in Domain.Records what a restore and a promotion do with it", path)
				return
			}
		}
	}
}

// Unseal unseals the cluster and returns s.
func (s *Stage) Unseal() *Stage {
	s.Helper()
	if err := Unseal(s.Context(), s.Core, s.Init); err != nil {
		s.Fatal(err)
	}
	if s.Core.Sealed() {
		s.Fatal("two of three shares have not unsealed the node")
	}
	return s
}

// Request returns a request of the caller with one operation.
func (s *Stage) Request(verb engine.Verb, path string, in proto.Message) *core.Request {
	return &core.Request{ID: state.NewID(), Edge: "test", Certificate: s.Operator, Token: s.Bearer, Namespace: s.Namespace, Ops: []core.Op{{Verb: verb, Path: path, Input: in}}}
}

// Do sends a request and returns the output of its first operation.
func (s *Stage) Do(r *core.Request) (proto.Message, error) {
	results, _, err := s.Core.Do(s.Context(), r)
	if err != nil {
		return nil, err
	}
	return results[0].Output, nil
}

// Must sends one operation and fails the test on an error.
func (s *Stage) Must(verb engine.Verb, path string, in proto.Message) proto.Message {
	s.Helper()
	out, err := s.Do(s.Request(verb, path, in))
	if err != nil {
		s.Fatalf("%s %s: %v", verb, path, fault.Detail(err))
	}
	return out
}

// JSON is Must with JSON input and output.
func (s *Stage) JSON(verb engine.Verb, path, input string) (output map[string]any) {
	s.Helper()
	text, err := engine.Encode(s.Must(verb, path, &conclavev1.CallRequest{Input: []byte(input)}))
	if err == nil {
		err = json.Unmarshal(text, &output)
	}
	if err != nil {
		s.Fatal(err)
	}
	return output
}

// RunJobs runs the named leader jobs, or all without names, until stop is called.
func (s *Stage) RunJobs(names ...string) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var jobs sync.WaitGroup
	for _, job := range s.Core.Jobs() {
		// The clock job runs only by name, because it takes the steps of a test's clock for gaps.
		if (len(names) > 0 || job.Name == "clock") && !slices.Contains(names, job.Name) {
			continue
		}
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

// Run runs the node's own background work, such as sealing, until the test ends.
func (s *Stage) Run() {
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan error)
	go func() { done <- s.Core.Run(ctx) }()
	s.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			s.Error(err)
		}
	})
}

// InVirtualTime runs a test whose jobs wait without real time passing. It cannot use the network.
func InVirtualTime(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		// Virtual time begins in 2000, earlier than the clock of any cluster can be.
		<-time.After(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		test(t)
	})
}
