package scenarios_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
	toaws "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/aws"
	toazure "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/azure"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
	toinfisical "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/infisical"
)

// node has a clock that a test can move while jobs run.
type node struct {
	*coretest.Node
	ahead atomic.Int64
	alarm atomic.Value
}

func (n *node) Now() time.Time { return n.Clock.Add(time.Duration(n.ahead.Load())) }

func (n *node) View(context.Context) (*fsm.State, time.Time, error) {
	return n.FSM.State(), n.Now(), nil
}

func (n *node) Alarm(_, text string) { n.alarm.Store(text) }

// fixture is a cluster whose sync job runs, with a store for the sync "out".
type fixture struct {
	*coretest.Stage
	node     *node
	store    *destinationtest.Store
	stop     func()
	reliable bool
}

// setUpReliable is for tests that count or time requests.
func setUpReliable(t testing.TB, store *destinationtest.Store, options ...coretest.Options) *fixture {
	if store.Reliable != nil {
		store.Reliable()
	}
	f := setUp(t, store, options...)
	f.reliable = true
	return f
}

func setUp(t testing.TB, store *destinationtest.Store, options ...coretest.Options) *fixture {
	f, o := &fixture{store: store, node: new(node)}, append(options, coretest.Options{})[0]
	o.Wrap = func(n *coretest.Node) (domain.Node, core.Peers) {
		f.node.Node = n
		return f.node, nil
	}
	f.Stage = coretest.New(t, o).Unseal()
	f.stop = f.RunJobs("sync")
	t.Cleanup(func() { f.stop() })
	return f
}

func eachStore(t *testing.T, test func(f *fixture)) {
	t.Parallel()
	for name, start := range destinationtest.StandIns {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(setUp(t, start(t)))
		})
	}
}

// failOver stops the job as a change of the leader does.
func (f *fixture) failOver() {
	f.stop()
	f.stop = f.RunJobs("sync")
}

func (f *fixture) later(d time.Duration) { f.node.ahead.Add(int64(d)) }

func (f *fixture) by(token string) *fixture {
	other, caller := *f, *f.Stage
	other.Stage, caller.Operator, caller.Bearer = &caller, nil, token
	return &other
}

const (
	mayConfigure = `path "sys/sync/*" { capabilities = ["read", "update", "delete", "sudo"] }` + "\n"
	mayRead      = `path "secret/data/app/*" { capabilities = ["read"] }` + "\n"
)

func (f *fixture) policy(name, rules string) {
	f.Helper()
	f.Must(engine.Write, "sys/policies/acl/"+name, &conclavev1.WritePolicyRequest{Policy: rules})
}

// caller returns a token's view of the cluster. Its policy has the given name.
func (f *fixture) caller(name, rules string) *fixture {
	f.policy(name, rules)
	return f.by(f.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{name}, TtlSeconds: 5400}).(*conclavev1.LoginResponse).Token)
}

func (f *fixture) putIn(environment, path, value string) {
	f.Helper()
	in := &conclavev1.PutRequest{Value: content.Value{Data: []byte(value)}.KV(), Metadata: &conclavev1.Metadata{Environment: &environment}}
	f.Must(engine.Write, "secret/data/"+path, in)
}

func (f *fixture) put(name, value string) {
	f.Helper()
	f.putIn("prod", "app/"+name, value)
}

func (f *fixture) settings() *conclavev1.SecretSync {
	return &conclavev1.SecretSync{Path: "secret/app", Environment: "prod", Destination: proto.CloneOf(f.store.Settings)}
}

func (f *fixture) add(in *conclavev1.SecretSync) {
	f.Helper()
	f.Must(engine.Write, "sys/sync/out", in)
}

func (f *fixture) rejects(path string, in proto.Message, message string) {
	f.Helper()
	if _, err := f.Do(f.Request(engine.Write, path, in)); err == nil || !strings.Contains(err.Error(), message) {
		f.Errorf("%s: got %v, want an error with %q", path, err, message)
	}
}

func (f *fixture) status() *conclavev1.SyncStatus {
	f.Helper()
	return f.Must(engine.Read, "sys/sync/out", new(conclavev1.Nothing)).(*conclavev1.SyncStatus)
}

func (f *fixture) copies(sync string) []*conclavev1.SecretCopy {
	f.Helper()
	return f.Must(engine.Read, "sys/copies", &conclavev1.SecretCopiesRequest{Sync: sync}).(*conclavev1.SecretCopies).Copies
}

// await waits for a state and counts, such as "degraded current:1 failed:1", and for any check.
func (f *fixture) await(want string) {
	f.Helper()
	f.awaitWhile(want, 0)
}

// settle is await after requests that may have interrupted a change.
func (f *fixture) settle(want string) {
	f.Helper()
	f.awaitWhile(want, 5*time.Second)
}

// awaitCheck waits for the check that a jump of the clock has made due.
func (f *fixture) awaitCheck() {
	f.Helper()
	testwait.Eventually(f, func() error {
		if s := f.status(); s.Checked.GetSeconds() != f.node.Now().Unix() {
			return fmt.Errorf("not checked yet: %v", s)
		}
		return nil
	})
}

func (f *fixture) awaitWhile(want string, step time.Duration) {
	f.Helper()
	testwait.Eventually(f, func() error {
		f.later(step)
		f.skipSettling()
		s := f.status()
		if got := s.State + strings.TrimRight(strings.Replace(fmt.Sprint(s.Copies), "map[", " ", 1), " ]"); got != want || s.Checked == nil {
			return fmt.Errorf("the sync is %q, want %q: %s %.2000s", got, want, s.Detail, fmt.Sprint(f.copies("out")))
		}
		return nil
	})
}

// skipSettling moves the clock once the copies only wait for the time in which a change with a lost
// response could still arrive.
func (f *fixture) skipSettling() {
	v, err := state.Unsealed(f.node.FSM.State())
	if err != nil || f.reliable {
		return
	}
	var until int64
	for id := range copies.OfSync(v, "out") {
		r, _ := copies.Load(v.Begin(false), id)
		if r.State == copies.Current || r.Written != 0 && r.Digest == nil {
			until = max(until, r.Unsettled)
		} else if r.State == copies.Pending {
			return
		}
	}
	f.later(time.Duration(max(0, until-f.node.Now().Unix())) * time.Second)
}

// name is that of a path in the store.
func (f *fixture) name(path string) string { return f.kind().Name(path) }

func (f *fixture) kind() *destination.Kind {
	return map[string]*destination.Kind{"aws": toaws.Kind, "azure": toazure.Kind, "infisical": toinfisical.Kind}[f.store.Settings.Store]
}

// expect takes pairs of a path and its value in the store, which is empty for a missing one.
func (f *fixture) expect(pairs ...string) {
	f.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if got, ok := f.store.Get(f.name(pair[0])); ok != (pair[1] != "") || ok && got != pair[1] {
			f.Errorf("the store has %q at %s, want %q", got, pair[0], pair[1])
		}
	}
}

// plan returns the actions in pages of one.
func (f *fixture) plan(in *conclavev1.SyncPlanRequest) (actions, takeOver string) {
	f.Helper()
	for in.Limit = 1; ; {
		page := f.Must(engine.Write, "sys/sync/out/plan", in).(*conclavev1.SyncPlan)
		takeOver += page.TakeOver
		for _, step := range page.Steps {
			actions += " " + step.Action
		}
		if in.After = page.GetNextAfter(); in.After == "" {
			return strings.TrimSpace(actions), takeOver
		}
	}
}

func (f *fixture) remove(deleteCopies bool) {
	f.Helper()
	f.Must(engine.Delete, "sys/sync/out", &conclavev1.SyncRemoveRequest{DeleteCopies: deleteCopies})
	testwait.Eventually(f, func() error {
		f.skipSettling()
		if s, err := f.Do(f.Request(engine.Read, "sys/sync/out", new(conclavev1.Nothing))); !fault.Is(err, fault.NotFound) {
			return fmt.Errorf("the sync still exists: %v, %v", s, err)
		}
		return nil
	})
}

func (f *fixture) auditLog() (text string) {
	files, _ := filepath.Glob(filepath.Join(f.AuditDir, "*.jsonl"))
	for _, file := range files {
		data, _ := os.ReadFile(file)
		text += string(data)
	}
	return text
}
