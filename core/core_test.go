package core_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// alone is a node to which things can happen.
type alone struct {
	*coretest.Node
	fsm   *fsm.FSM
	clock time.Time
	// ahead is how far the clock is ahead of those of the machines.
	ahead time.Duration
	// before is called ahead of the next commit, to let something else happen first.
	before func()
	// after is called once the next commit is made, and before anybody hears of it.
	after func()
	// leaderless says that the node knows no leader.
	leaderless bool
	// full says that the disks are.
	full  bool
	alarm atomic.Pointer[string] // the last one that was raised or ended
	// epoch is what other members answer; 0 means that they are down.
	epoch uint64
	// view is called when a state is asked for next.
	view func()
	// down fails every commit.
	down    error
	servers []cluster.Server
	// hung is set when another node leads and answers nothing. It hears of each call.
	hung chan struct{}
	// succeed is called when the leader, another node, is found to be gone.
	succeed func()
	// elected is set while this node leads but does not serve yet. It does once somebody has waited
	// for that.
	elected bool
	// forwarded answers what goes to the leader, another node.
	forwarded func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)
	// stepDown is called when the leader, another node, is told to let another lead, and answers
	// after that.
	stepDown func()
	members  members
}

func (n *alone) Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	if n.down != nil {
		return fsm.Verdict{}, n.down
	}
	if before := n.before; before != nil {
		n.before = nil
		before()
	}
	verdict, err := n.Node.Propose(ctx, txn)
	if after := n.after; after != nil {
		n.after = nil
		after()
	}
	return verdict, err
}

func (n *alone) View(context.Context) (*fsm.State, time.Time, error) {
	if view := n.view; view != nil {
		n.view = nil
		view()
	}
	if n.elected { // or calls at the same time would race for nothing
		n.elected = false
	}
	return n.fsm.State(), n.Now(), nil
}
func (n *alone) Now() time.Time            { return n.clock.Add(-state.SetBack(n.fsm.State())) }
func (n *alone) Ahead() time.Duration      { return n.ahead - state.SetBack(n.fsm.State()) }
func (n *alone) IsLeader() bool            { return n.hung == nil && !n.elected }
func (n *alone) Servers() []cluster.Server { return n.servers }

func (n *alone) Placement() []placement.Node { return nil }

func (n *alone) Leader() string {
	if n.leaderless {
		return ""
	}
	if n.hung != nil {
		return "n3.1"
	}
	return "n1.1"
}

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
	// Behind the machine's clock from the start, so that what mixes the two fails each time, not
	// only when a second ends during the test.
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

func TestSealedNodeRefuses(t *testing.T) {
	s := setUp(t)
	if _, err := s.get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a sealed node answers %v", err)
	}
	s.unseal()
	s.must(engine.Write, "secret/data/app", put("app", "v1"))
	if v, err := s.get("app"); err != nil || v != "v1" {
		t.Fatalf("got %q, %v", v, err)
	}
}

func TestRevokedCertificateIsRefused(t *testing.T) {
	s := setUp(t).unseal()
	out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: request(t),
		Grants: []*conclavev1.Grant{{Path: "secret/data/app/*", Capabilities: []string{"read", "write"}}},
	}).(*conclavev1.IssueCertificateResponse)
	client := *s
	client.operator = parse(t, out.Certificate)

	client.must(engine.Write, "secret/data/app/db", put("app/db", "v"))
	if _, err := client.do(client.request(engine.Write, "secret/data/other", put("other", "v"))); !fault.Is(err, fault.Denied) {
		t.Fatalf("a client writes where it has no grant: %v", err)
	}
	s.must(engine.Delete, "sys/certificates/"+out.Serial, &conclavev1.RevokeCertificateRequest{Serial: out.Serial})
	if _, err := client.get("app/db"); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("a revoked certificate reads: %v", err)
	}
}

// The capability sudo lets somebody issue certificates with any policy, but nobody gets the policy
// root from who does not have it. That was a rule of tokens alone, and an operator without policies
// has root, too.
func TestOnlyRootMakesOperatorsWhoMayDoEverything(t *testing.T) {
	s := setUp(t).unseal()
	s.policy("desk", `path "sys/certificates" { capabilities = ["update", "sudo"] }`)
	desk := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"desk"}}).Token)
	issue := func(by *stage, policies ...string) error {
		_, err := by.do(by.request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "carol", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t), Policies: policies,
		}))
		return err
	}
	if err := issue(desk); !fault.Is(err, fault.Denied) {
		t.Errorf("who may only issue certificates has made one for everything: %v", err)
	}
	if err := errors.Join(issue(desk, "desk"), issue(s), issue(s.by(s.init.RootToken))); err != nil {
		t.Error(err)
	}
}

// A rule that limits a parameter holds however the call writes its name and value.
func TestLimitsHoldInEverySpelling(t *testing.T) {
	s := people(t)
	s.op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	s.policy("admin", `path "secret/*" { capabilities = ["read"] }`)
	s.policy("desk", `path "auth/token/create" {
  capabilities      = ["update", "sudo"]
  denied_parameters = { "policies" = ["Admin"], "ttl" = ["8h", "1d"], "period" = [] }
}
path "auth/approle/role/+" {
  capabilities       = ["create", "update"]
  allowed_parameters = { "token_ttl" = ["1h", "8h"], "token_policies" = ["dev"] }
}`)
	desk, _ := s.login("staff", `{"name": "x", "policies": "desk"}`)
	for _, tt := range []struct {
		path, input string
		ok          bool
	}{
		{"auth/token/create", `{"policies": "dev", "ttl": "7h"}`, true},
		{"auth/token/create", `{"policies": "admin"}`, false},
		{"auth/token/create", `{"policies": "dev,ADMIN"}`, false},
		{"auth/token/create", `{"ttl": "480m"}`, false},
		{"auth/token/create", `{"ttl_seconds": 28800}`, false},
		{"auth/token/create", `{"lease": "8h"}`, false},
		{"auth/token/create", `{"ttl": "24h"}`, false},
		{"auth/token/create", `{"period": "1h"}`, false},
		{"auth/token/create", `{"period_seconds": 1}`, false},
		{"auth/approle/role/a", `{"token_ttl": "1h"}`, true},
		{"auth/approle/role/a", `{"ttl": 28800, "policies": "Dev"}`, true},
		{"auth/approle/role/a", `{"token_ttl": "2h"}`, false},
		{"auth/approle/role/a", `{"policies": "admin"}`, false},
	} {
		if _, err := s.as(desk, engine.Write, tt.path, tt.input); tt.ok != (err == nil) || !tt.ok && !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", tt.path, tt.input, err)
		}
	}
}

// The limit was ignored for callers who name no number.
func TestPoliciesLimitPages(t *testing.T) {
	s := people(t)
	for i := range 5 {
		s.must(engine.Write, fmt.Sprintf("secret/data/a/%d", i), put(fmt.Sprintf("a/%d", i), "v"))
	}
	s.policy("pages", `path "*" { capabilities = ["list", "sudo"] pagination_limit = 2 }`)
	by := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"pages"}}).Token)
	for limit, want := range []int{2, 1, 2} {
		if out := by.must(engine.List, "secret/metadata/a", &conclavev1.ListRequest{Limit: uint32(limit)}).(*conclavev1.ListResponse); len(out.Entries) != want || out.NextAfter == "" {
			t.Errorf("for %d names: %v", limit, out)
		}
		if out, err := s.as(by.bearer, engine.List, "secret/metadata/a", fmt.Sprintf(`{"limit": %d}`, limit)); err != nil || len(out.list("keys")) != want {
			t.Errorf("for %d names in JSON: %v, %v", limit, out, err)
		}
	}
	if _, err := by.do(by.request(engine.List, "secret/metadata/a", &conclavev1.ListRequest{Limit: 3})); !fault.Is(err, fault.Denied) {
		t.Errorf("a page of 3 names: %v", err)
	}
	by.must(engine.List, "sys/policies/acl", new(conclavev1.ListPoliciesRequest))
}

func TestGrantsThatNoPolicyTakes(t *testing.T) {
	s := setUp(t).unseal()
	for _, path := range []string{"secret/+*", "secret/{{x}}/a"} {
		if _, err := s.do(s.request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: request(t),
			Grants: []*conclavev1.Grant{{Path: path, Capabilities: []string{"read"}}},
		})); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s makes a certificate that never works: %v", path, err)
		}
	}
}

// A write that was computed before its caller was revoked must not be committed after it.
func TestRevocationOvertakesWrite(t *testing.T) {
	s := setUp(t).unseal()
	out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "late", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t),
	}).(*conclavev1.IssueCertificateResponse)
	late := *s
	late.operator = parse(t, out.Certificate)
	s.node.before = func() {
		s.must(engine.Delete, "sys/certificates/"+out.Serial, &conclavev1.RevokeCertificateRequest{Serial: out.Serial})
	}
	if _, err := late.do(late.request(engine.Write, "secret/data/x", put("x", "v"))); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("the write of a revoked caller: %v", err)
	}
	if _, err := s.get("x"); !fault.Is(err, fault.NotFound) {
		t.Fatalf("the write has taken effect: %v", err)
	}
}

// A repetition that wants its answer wrapped is another call: it got the answer in clear.
func TestRepeatedWriteTakesEffectOnce(t *testing.T) {
	s := setUp(t).unseal()
	for range 3 {
		r := s.request(engine.Write, "secret/data/app", put("app", "v"))
		r.IdempotencyKey = "key"
		out, err := s.do(r)
		if err != nil || out.(*conclavev1.PutResponse).Version.Version != 1 {
			t.Fatalf("got %v, %v", out, err)
		}
	}
	other := s.request(engine.Write, "secret/data/other", put("other", "v"))
	wrapped := s.request(engine.Write, "secret/data/app", put("app", "v"))
	wrapped.WrapTTL = time.Minute // or the answer would be in clear
	for _, r := range []*core.Request{other, wrapped} {
		r.IdempotencyKey = "key"
		if _, err := s.do(r); !fault.Is(err, fault.Invalid) {
			t.Errorf("a key answers for another request: %v", err)
		}
	}
}

// A client repeats a call whose connection was lost, and may have a new certificate by then. So
// answers are kept for whom it names.
func TestRepeatedWriteWithARenewedCertificate(t *testing.T) {
	s := setUp(t).unseal()
	for range 2 {
		out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: request(t),
			Grants: []*conclavev1.Grant{{Path: "secret/data/*", Capabilities: []string{"write"}}},
		}).(*conclavev1.IssueCertificateResponse)
		client := *s
		client.operator = parse(t, out.Certificate)
		r := client.request(engine.Write, "secret/data/app", put("app", "v"))
		r.IdempotencyKey = "key"
		answer, err := client.do(r)
		if err != nil || answer.(*conclavev1.PutResponse).Version.Version != 1 {
			t.Fatalf("got %v, %v", answer, err)
		}
	}
}

// An idempotency key is no right: who could not make the call now does not get its answer.
func TestRepeatedWriteIsAuthorisedAnew(t *testing.T) {
	s := setUp(t).unseal()
	for _, can := range []string{"create", "update", "delete"} {
		verb, in := engine.Write, proto.Message(put("app/"+can, "v"))
		if can == "delete" {
			verb, in = engine.Delete, &conclavev1.VersionsRequest{Path: "app/" + can}
		}
		if can != "create" {
			s.must(engine.Write, "secret/data/app/"+can, put("app/"+can, "v"))
		}
		s.policy("writer", `path "secret/data/app/*" { capabilities = ["`+can+`"] }`)
		by := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}}).Token)
		again := func() error {
			r := by.request(verb, "secret/data/app/"+can, in)
			r.IdempotencyKey = "key"
			_, err := by.do(r)
			return err
		}
		if err := errors.Join(again(), again()); err != nil {
			t.Errorf("who may %s: %v", can, err)
		}
		s.policy("writer", `path "secret/data/app/*" { capabilities = ["read"] }`)
		if err := again(); !fault.Is(err, fault.Denied) {
			t.Errorf("who may not %s any more: %v", can, err)
		}
	}
}

// Neither who repeats a write nor who is known and shut out makes as many requests as they like:
// each leaves two audit records. Quotas were charged after all that.
func TestRepeatedAndRefusedRequestsAreCharged(t *testing.T) {
	s := people(t)
	s.op(engine.Write, "sys/quotas/rate-limit/few", `{"path": "secret", "rate": 5, "interval": 3600}`)
	s.policy("writer", `path "secret/*" { capabilities = ["create", "update"] }`)
	writer := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}}).Token)
	if n := passes(t, 10, func() error {
		r := writer.request(engine.Write, "secret/data/app", put("app", "v"))
		r.IdempotencyKey = "key"
		_, err := writer.do(r)
		return err
	}); n != 5 {
		t.Errorf("%d of 10 repeated writes have passed, not 5", n)
	}
	disabled, id := s.login("staff", `{"name": "alice"}`)
	s.op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`)
	bound := s.token(&conclavev1.CreateTokenRequest{BoundCidrs: []string{"10.0.0.0/8"}}).Token
	for what, token := range map[string]string{"disabled": disabled, "elsewhere": bound} {
		for i := range 10 {
			if _, err := s.as(token, engine.Read, "secret/data/app", ""); fault.Is(err, fault.Denied) != (i < 5) || fault.Is(err, fault.Exhausted) != (i >= 5) {
				t.Errorf("%s, request %d: %v", what, i+1, err)
			}
		}
	}
}

func TestConcurrentWritersOfOneSecret(t *testing.T) {
	s := setUp(t).unseal()
	const writers = 32
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			if _, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "v"))); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	out := s.must(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"}).(*conclavev1.GetResponse)
	if out.Version.Version != writers {
		t.Fatalf("%d writes made %d versions", writers, out.Version.Version)
	}
}

func TestMountIsGoneWithItsSecrets(t *testing.T) {
	s := setUp(t).unseal()
	mount := &conclavev1.Mount{Path: "team/api", Type: "kv"}
	s.must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
	s.must(engine.Write, "team/api/data/k", put("k", "v"))
	s.must(engine.Delete, "sys/mounts/team/api", &conclavev1.DisableMountRequest{Path: "team/api"})
	read := func() error {
		_, err := s.do(s.request(engine.Read, "team/api/data/k", &conclavev1.GetRequest{Path: "k"}))
		return err
	}
	if err := read(); !fault.Is(err, fault.NotFound) {
		t.Fatalf("a removed mount answers: %v", err)
	}
	s.must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
	if err := read(); !fault.Is(err, fault.NotFound) {
		t.Fatalf("a new mount shows what the old one held: %v", err)
	}
	defer s.runJobs()()
	testwait.Eventually(t, func() error {
		v, ok := state.From(s.node.fsm.State())
		if !ok {
			return errors.New("sealed")
		}
		for path := range v.Scan("", "") {
			if !strings.HasPrefix(path, "core/") {
				return fmt.Errorf("%s remains", path)
			}
		}
		return nil
	})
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

func TestJoinTokenWorksOnce(t *testing.T) {
	s := setUp(t).unseal()
	out := s.must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(out.Token)
	if err != nil {
		t.Fatal(err)
	}
	if sum := sha256.Sum256(s.init.Ca); string(sum[:]) != string(token.CA) {
		t.Fatal("the token names another authority")
	}
	join := func(node string) error {
		r := s.request(engine.Write, "sys/join", &conclavev1.JoinRequest{
			Secret: token.Secret, NodeId: node, CertificateRequest: request(t), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
			Format: member.NewestFormat,
		})
		r.Certificate = nil
		_, err := s.do(r)
		return err
	}
	if err := join("n3"); !fault.Is(err, fault.Denied) {
		t.Fatalf("a token for n2 lets n3 in: %v", err)
	}
	if err := join("n2"); err != nil {
		t.Fatal(err)
	}
	if err := join("n2"); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("a token works twice: %v", err)
	}
}

// records returns what the audit log has of each request, by its id.
func (s *stage) records() map[string][]audit.Kind {
	s.Helper()
	kinds := map[string][]audit.Kind{}
	report, err := audit.Read(s.audit, func(r *audit.Record) error {
		if r.Kind != audit.Event {
			kinds[r.ID] = append(kinds[r.ID], r.Kind)
		}
		return nil
	})
	if err != nil || report.Bad != nil {
		s.Fatal(err, report.Bad)
	}
	return kinds
}

func (s *stage) mustBeAudited(calls int) {
	s.Helper()
	records := s.records()
	if len(records) != calls {
		s.Errorf("%d of %d calls are on record", len(records), calls)
	}
	for id, kinds := range records {
		if !slices.Equal(kinds, []audit.Kind{audit.Request, audit.Response}) {
			s.Errorf("the call %s has the records %v", id, kinds)
		}
	}
}

func TestEveryCallIsAudited(t *testing.T) {
	s := setUp(t).unseal() // two calls
	s.must(engine.Write, "secret/data/app", put("app", "canary-value"))
	_, _ = s.get("app")
	_, _ = s.get("missing")
	_, _ = s.do(s.request(engine.Read, "secret/data/../x", &conclavev1.GetRequest{}))
	s.mustBeAudited(6)
	files, err := filepath.Glob(filepath.Join(s.audit, "*"))
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		if b, err := os.ReadFile(file); err != nil || bytes.Contains(b, []byte("canary")) {
			t.Errorf("%s shows a value, %v", file, err)
		}
	}
}

// Whatever was not denied counted as allowed, even if nobody had asked who calls.
func TestDecisionsOnRecord(t *testing.T) {
	s := setUp(t)
	_, _ = s.get("sealed")
	s.unseal()
	s.must(engine.Write, "secret/data/app", put("app", "v"))
	_, _ = s.get("missing")
	_, _ = s.get("../malformed")
	stranger := *s
	stranger.operator = nil
	_, _ = stranger.get("stranger")
	got := map[string]string{}
	_, err := audit.Read(s.audit, func(r *audit.Record) error {
		got[strings.TrimPrefix(r.Path, "secret/data/")] = r.Decision
		return nil
	})
	want := map[string]string{
		"sealed": "", "app": "allowed", "missing": "allowed", "../malformed": "", "stranger": "denied",
		"sys/unseal": "allowed", "sys/init": "allowed",
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

// Whoever gives up gets no answer, but what became of the call is written down. The wait for the
// request record ended with the caller's patience, and the call with it.
func TestAbandonedCallsAreAudited(t *testing.T) {
	s := setUp(t).unseal()
	const calls = 2000
	var wg sync.WaitGroup
	for i := range calls {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*time.Microsecond)
			defer cancel()
			path := fmt.Sprint("app", i)
			_, _, _ = s.core.Do(ctx, s.request(engine.Write, "secret/data/"+path, put(path, "v")))
		})
	}
	wg.Wait()
	s.mustBeAudited(2 + calls)
}

func TestPaths(t *testing.T) {
	for path, ok := range map[string]bool{
		"secret/data/app": true, "secret/data/ä b": true, "secret/data/a.b-c_d": true,
		"": false, "/a": false, "a/": false, "a//b": false, "a/./b": false, "a/../b": false, "a/%2e%2e/b": true, "a/b\x00": false,
		"a/\xff": false, "a/ b": true, "a/b ": true, "a\\b": true, "a/\u200bb": false, "a/\nb": false,
	} {
		if err := engine.CheckPath(path); (err == nil) != ok {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestPanicIsOneFailedRequest(t *testing.T) {
	s := setUp(t).unseal()
	// A message without its value is what no edge would send.
	r := s.request(engine.Write, "secret/data/app", (*conclavev1.PutRequest)(nil))
	if _, err := s.do(r); err == nil {
		t.Fatal("a nil message is accepted")
	}
	s.must(engine.Write, "secret/data/app", put("app", "v"))
}

// The keys are forgotten a moment after the order to seal has been applied; nothing may be answered
// in between.
func TestOrderToSealCountsAtOnce(t *testing.T) {
	s := setUp(t).unseal()
	s.must(engine.Write, "secret/data/app", put("app", "v"))
	s.must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	if _, err := s.get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a read after the order: %v", err)
	}
	if _, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "w"))); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a write after the order: %v", err)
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

func (s *stage) awaitSealed() {
	s.Helper()
	testwait.Eventually(s, func() error {
		if !s.core.Sealed() {
			return errors.New("the node still has the keys")
		}
		return nil
	})
}

// A leader that cannot commit the end of the order must not be left open under it, because it would
// take no more shares.
func TestUnsealAgainAfterALostCommit(t *testing.T) {
	s := setUp(t).unseal()
	s.run()
	s.must(engine.Write, "secret/data/app", put("app", "v"))
	s.must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	s.awaitSealed()
	s.node.down = fault.New(fault.Unavailable, "no majority")
	for i, share := range s.init.Shares[:2] {
		_, err := s.core.Unseal(t.Context(), s.request(engine.Write, "sys/unseal", &conclavev1.UnsealRequest{Share: share}))
		if failed := err != nil; failed != (i == 1) {
			t.Fatalf("share %d: %v", i+1, err)
		}
	}
	s.node.down = nil
	s.unseal()
	if v, err := s.get("app"); err != nil || v != "v" {
		t.Fatalf("after the second try: %q, %v", v, err)
	}
}

// A node that lags may learn of the order from a snapshot, in which it is no change that anybody is
// told of.
func TestOrderToSealInASnapshot(t *testing.T) {
	s := setUp(t).unseal()
	s.run()
	leader := fsm.New(fsm.Options{})
	copyState(t, s.node.fsm, leader)
	order, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{{Name: fsm.Open("seal/order"), Value: []byte("now")}}}})
	if err != nil {
		t.Fatal(err)
	}
	leader.Apply(&raft.Log{Index: s.node.Index() + 1, Type: raft.LogCommand, Data: order})
	copyState(t, leader, s.node.fsm)
	s.awaitSealed()
}

func copyState(t testing.TB, from, to *fsm.FSM) {
	t.Helper()
	snapshot, err := from.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, from.State().Index(), 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := snapshot.Persist(sink); err != nil {
		t.Fatal(err)
	}
	_, content, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	if err := to.Restore(content); err != nil {
		t.Fatal(err)
	}
}

// The others must be able to go on without a member that is removed, for nobody could add one to a
// cluster that has stopped.
func TestRemovalNeedsAMajority(t *testing.T) {
	s := setUp(t).unseal()
	out := s.must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(out.Token)
	if err != nil {
		t.Fatal(err)
	}
	joined := s.must(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: "n2", CertificateRequest: request(t), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
		Format: member.NewestFormat,
	}).(*conclavev1.JoinResponse)
	n1 := cluster.Server{ID: "n1.1", Voter: true, Leader: true}
	n2 := cluster.Server{ID: member.ServerID("n2", joined.Incarnation), Voter: true, Seen: time.Millisecond}
	lost := cluster.Server{ID: "n3.1", Voter: true, Seen: time.Minute}
	never := cluster.Server{ID: "n4.1", Voter: true, Seen: -1}
	leaving := cluster.Server{ID: "n5.1", Voter: true, Seen: time.Millisecond} // which has no record any more
	for _, tt := range []struct {
		name    string
		node    string
		servers []cluster.Server
		want    fault.Kind
	}{
		{"the only voter", "n1", []cluster.Server{n1}, fault.Precondition},
		{"while another one is lost", "n2", []cluster.Server{n1, n2, lost}, fault.Precondition},
		{"while another one was never there", "n2", []cluster.Server{n1, n2, never}, fault.Precondition},
		{"the only one that stays", "n1", []cluster.Server{n1, leaving}, fault.Precondition},
		{"one of two", "n2", []cluster.Server{n1, n2}, 0},
	} {
		s.node.servers = tt.servers
		r := s.request(engine.Delete, "sys/members/"+tt.node, &conclavev1.RemoveMemberRequest{NodeId: tt.node})
		if _, err := s.do(r); (tt.want == 0) != (err == nil) || err != nil && !fault.Is(err, tt.want) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

// A watch that cannot be resumed is refused, not begun and then ended.
func TestWatchFromAnotherEpoch(t *testing.T) {
	s := setUp(t).unseal()
	w := &core.Watch{
		Request: s.request(engine.Read, "secret/metadata/app", &conclavev1.WatchRequest{Path: "app"}), After: &engine.Revision{Epoch: 7},
	}
	err := s.core.Watch(t.Context(), w, func(c *core.Change) error {
		t.Errorf("the watch has begun with %+v", c)
		return nil
	})
	if !fault.Is(err, fault.OutOfRange) {
		t.Error(err)
	}
}

// A client's grant of * covered sys/ too, and with it the operators' certificates.
func TestGrantOfEverythingDoesNotOperateTheCluster(t *testing.T) {
	s := setUp(t).unseal()
	out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "wide", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: request(t),
		Grants: []*conclavev1.Grant{{Path: "*", Capabilities: []string{"write"}}},
	}).(*conclavev1.IssueCertificateResponse)
	wide := *s
	wide.operator = parse(t, out.Certificate)
	wide.must(engine.Write, "secret/data/app", put("app", "v"))
	_, err := wide.do(wide.request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "me", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t),
	}))
	if !fault.Is(err, fault.Denied) {
		t.Fatalf("a client makes itself an operator: %v", err)
	}
}
