package scenarios_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/keyfile"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

// sealsWorld is a node with one seal, "kms", and what a test can change about both.
type sealsWorld struct {
	*coretest.Node
	keyfile.Seal
	dir string

	mu sync.Mutex
	// key is what the seal calls its key.
	key                             string
	wrapErr, unwrapErr, invalidFile error
	noQuorum                        bool
	later                           time.Duration
	alarms                          map[string]string
	renew                           func() seal.Validity
}

func (w *sealsWorld) with(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *sealsWorld) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (wrapped seal.Wrapped, err error) {
	wrapped, err = w.Seal.Wrap(ctx, seed, b)
	w.with(func() { wrapped.Key, err = w.key, errors.Join(err, w.wrapErr) })
	return wrapped, err
}

func (w *sealsWorld) Unwrap(ctx context.Context, wrapped seal.Wrapped, b seal.Binding) (seed *secret.Bytes, err error) {
	seed, err = w.Seal.Unwrap(ctx, wrapped, b)
	w.with(func() { err = errors.Join(err, w.unwrapErr) })
	return seed, err
}

func (w *sealsWorld) Alarm(id, text string) { w.with(func() { w.alarms[id] = text }) }

func (w *sealsWorld) Now() (now time.Time) {
	w.with(func() { now = w.Node.Now().Add(w.later) })
	return now
}

func (w *sealsWorld) View(context.Context) (s *fsm.State, now time.Time, err error) {
	s, now = w.FSM.State(), w.Now()
	w.with(func() {
		if w.noQuorum {
			s, err = nil, domain.ErrMoved
		}
	})
	return s, now, err
}

// after lets time pass, and returns an alarm.
func (w *sealsWorld) after(d time.Duration, id string) (text string) {
	time.Sleep(d)
	synctest.Wait()
	w.with(func() { text = w.alarms[id] })
	return text
}

func (w *sealsWorld) files() []string {
	found, _ := filepath.Glob(filepath.Join(w.dir, "*"))
	return found
}

// runCore runs a core until stop is called, which seals it like a restart.
func runCore(s *coretest.Stage) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Core.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(stop)
	return stop
}

func agree(s *coretest.Stage, path string, nonce any) (out map[string]any) {
	for _, share := range s.Init.Shares[:2] {
		out = s.JSON(engine.Write, path, fmt.Sprintf(`{"key":%q,"nonce":%q}`, share, nonce))
	}
	return out
}

func rekey(s *coretest.Stage) {
	started := s.JSON(engine.Write, "sys/rekey/init", `{"secret_shares": 1, "secret_threshold": 1, "require_verification": true}`)
	made := agree(s, "sys/rekey/update", started["nonce"])
	s.JSON(engine.Write, "sys/rekey/verify", fmt.Sprintf(`{"key":%q,"nonce":%q}`, made["keys"].([]any)[0], made["verification_nonce"]))
}

func add(s *coretest.Stage) {
	agree(s, "sys/seals/consent/update", s.JSON(engine.Write, "sys/seals/consent/attempt", `{"name":"kms"}`)["nonce"])
}

func withSeal(t *testing.T, test func(*testing.T, *coretest.Stage, *sealsWorld, func())) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		w := &sealsWorld{Seal: keyfile.Seal{Path: sealtest.File(t, string(sealtest.Random()))}, dir: filepath.Join(t.TempDir(), "seals"), key: "first", alarms: map[string]string{}}
		s := coretest.New(t, coretest.Options{
			Wrap: func(n *coretest.Node) (domain.Node, core.Peers) { w.Node = n; return w, struct{ core.Peers }{} },
			Seals: seals.Config{Dir: w.dir, Load: func() (_ map[string]seals.Configured, err error) {
				w.with(func() { err = w.invalidFile })
				return map[string]seals.Configured{"kms": {Type: "test", Wrapper: w}}, err
			}},
		}).Unseal()
		stop := runCore(s)
		add(s)
		if w.after(time.Second, ""); len(w.files()) != 1 {
			t.Fatalf("the files are %v", w.files())
		}
		test(t, s, w, stop)
	})
}

const twoChecks = 10*time.Minute + 2*time.Second

func TestBrokenSealRaisesItsAlarm(t *testing.T) {
	revoked := fault.New(fault.Denied, "the token is revoked")
	for name, c := range map[string]struct {
		breakIt   func(*sealsWorld)
		alarm     string
		coldStart bool
	}{
		"revoked token":         {func(w *sealsWorld) { w.wrapErr, w.unwrapErr = revoked, revoked }, "the token is revoked", false},
		"cannot decrypt":        {func(w *sealsWorld) { w.unwrapErr = revoked }, "the token is revoked", false},
		"cannot encrypt":        {func(w *sealsWorld) { w.wrapErr = revoked }, "it decrypts, but cannot encrypt", true},
		"another key":           {func(w *sealsWorld) { w.key = "second" }, "the key holders approved the test key first", true},
		"invalid configuration": {func(w *sealsWorld) { w.invalidFile = errors.New("line 3") }, "could not restart", false},
	} {
		t.Run(name, func(t *testing.T) {
			withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, _ func()) {
				before, _ := os.ReadFile(w.files()[0])
				w.with(func() { c.breakIt(w) })
				if alarm := w.after(twoChecks, "seal/kms"); !strings.Contains(alarm, c.alarm) {
					t.Errorf("the alarm is %q", alarm)
				}
				report := s.Must(engine.Read, "sys/seals", new(conclavev1.Nothing)).(*conclavev1.AutoSeals)
				if alarm := w.after(0, "cold-start"); (alarm == "") != c.coldStart || (len(report.ColdStartSeals) > 0) != c.coldStart {
					t.Errorf("of a cold start, the alarm says %q and the report %v", alarm, report)
				}
				if now, _ := os.ReadFile(w.files()[0]); string(now) != string(before) {
					t.Error("a seal that does not work has replaced the file")
				}
				w.with(func() { w.wrapErr, w.unwrapErr, w.invalidFile, w.key = nil, nil, nil, "first" })
				if alarm := w.after(90*time.Second, "seal/kms") + w.after(0, "cold-start"); alarm != "" {
					t.Errorf("the alarm stays: %s", alarm)
				}
			})
		})
	}
}

func TestDeletedFileIsWrittenAgain(t *testing.T) {
	withSeal(t, func(t *testing.T, _ *coretest.Stage, w *sealsWorld, _ func()) {
		if err := os.RemoveAll(w.dir); err != nil {
			t.Fatal(err)
		}
		if alarm := w.after(twoChecks, "seal/kms"); alarm != "" || len(w.files()) != 1 {
			t.Errorf("the files are %v, and the alarm is %q", w.files(), alarm)
		}
	})
}

func TestSharesAlarm(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, _ func()) {
		expect := func(day int, raised bool) {
			t.Helper()
			w.with(func() { w.later = time.Duration(day) * 24 * time.Hour })
			if alarm := w.after(2*time.Second, "shares-unverified"); (alarm != "") != raised {
				t.Errorf("on day %d the alarm is %q", day, alarm)
			}
		}
		verify := func(share int) {
			s.Must(engine.Write, "sys/share/verify", &conclavev1.VerifyShareRequest{Share: s.Init.Shares[share]})
		}
		expect(179, false) // the consent has shown a threshold
		expect(181, true)
		verify(0)
		expect(182, true)
		verify(0)
		expect(183, true)
		verify(2)
		expect(183, false)
		expect(363, true)
		s.JSON(engine.Write, "sys/seals/remove", `{"name":"kms"}`)
		expect(363, false)
	})
}

func TestReplayedOrderKeepsTheFiles(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, stop func()) {
		order := func(value []byte) {
			if _, err := w.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: state.SealOrder, Value: value}}}); err != nil {
				t.Fatal(err)
			}
		}
		stop()
		w.with(func() { w.noQuorum = true })
		order([]byte{1})
		stop = runCore(s)
		w.after(time.Minute, "")
		stop() // a shutdown during the replay must keep them too
		runCore(s)
		order(nil)
		if w.after(time.Minute, ""); !s.Core.Sealed() {
			t.Fatal("the node has unsealed itself without a quorum")
		}
		w.with(func() { w.noQuorum = false })
		if w.after(time.Second, ""); s.Core.Sealed() {
			t.Errorf("the node is sealed, and has the files %v", w.files())
		}
	})
}

func TestShutdownAfterAnOrderLeavesNoFiles(t *testing.T) {
	withSeal(t, func(t *testing.T, _ *coretest.Stage, w *sealsWorld, stop func()) {
		if _, err := w.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: state.SealOrder, Value: []byte{1}}}}); err != nil {
			t.Fatal(err)
		}
		if stop(); len(w.files()) > 0 {
			t.Errorf("the files are %v", w.files())
		}
	})
}

// The node stops as soon as the rekey has committed, before any check could write a file.
func TestRekeyWritesTheFileFirst(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, stop func()) {
		rekey(s)
		stop()
		if len(w.files()) != 2 {
			t.Fatalf("the files are %v", w.files())
		}
		runCore(s)
		if w.after(2*time.Second, ""); s.Core.Sealed() || len(w.files()) != 1 || !strings.Contains(w.files()[0], "kms.2.") {
			t.Errorf("sealed: %v, the files are %v", s.Core.Sealed(), w.files())
		}
	})
}

// A copy of a single node's disk elected itself at any address, and its seal unsealed it.
func TestSealDoesNotUnsealAMovedNode(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, stop func()) {
		stop()
		record, _ := member.Record(w.FSM.State(), "n1.1")
		own := record.PeerAddress
		record.PeerAddress = "127.0.0.2:8211"
		elsewhere, err := proto.Marshal(record)
		if err == nil {
			_, err = w.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(state.OpenMembers + "n1"), Value: elsewhere}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		runCore(s)
		if w.after(time.Minute, ""); !s.Core.Sealed() {
			t.Fatal("the seal has unsealed the node")
		}
		s.Unseal()
		if record, _ = member.Record(w.FSM.State(), "n1.1"); record.PeerAddress != own || s.Core.Sealed() {
			t.Errorf("after the key shares, the recorded address is %s", record.PeerAddress)
		}
	})
}

// Anyone with access to the disks can write the open area.
func TestOpenAreaApprovesNoSeal(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, _ func()) {
		list, _ := w.FSM.State().Get(fsm.Open(state.OpenSeals))
		s.JSON(engine.Write, "sys/seals/remove", `{"name":"kms"}`)
		w.after(time.Second, "")
		if _, err := w.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(state.OpenSeals), Value: list.Value}}}); err != nil {
			t.Fatal(err)
		}
		w.after(time.Minute, "")
		rekey(s)
		if w.after(time.Minute, ""); len(w.files()) > 0 {
			t.Errorf("a seal without consent has the files %v", w.files())
		}
	})
}

func TestAnotherKeyNeedsConsent(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, _ func()) {
		if _, err := s.Do(s.Request(engine.Write, "sys/seals/consent/attempt", &conclavev1.SealName{Name: "kms"})); !fault.Is(err, fault.AlreadyExists) {
			t.Errorf("adding the same key again: %v", err)
		}
		w.with(func() { w.key = "second" })
		add(s)
		w.after(time.Second, "")
		if file, _ := os.ReadFile(w.files()[0]); !strings.Contains(string(file), `"key":"second"`) {
			t.Errorf("after the consent, the file is %.200s", file)
		}
	})
}

func TestRemovedNodeDeletesItsFiles(t *testing.T) {
	withSeal(t, func(t *testing.T, s *coretest.Stage, w *sealsWorld, _ func()) {
		removed, _ := proto.Marshal(&peerv1.RemovedRecord{Incarnation: 1})
		w.with(func() { w.noQuorum = true }) // the others no longer talk to it
		if _, err := w.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(state.OpenRemoved + "n1"), Value: removed}}}); err != nil {
			t.Fatal(err)
		}
		if w.after(time.Second, ""); !s.Core.Sealed() || len(w.files()) > 0 {
			t.Errorf("sealed: %v, the files are %v", s.Core.Sealed(), w.files())
		}
	})
}

func (w *sealsWorld) Renew(context.Context, seal.Binding) (v seal.Validity, err error) {
	w.with(func() {
		if w.renew != nil {
			v = w.renew()
		}
	})
	return v, nil
}

// A token with a period of five minutes expired between two checks, without an alarm.
func TestTokenIsRenewedInTimeOrAnnounced(t *testing.T) {
	withSeal(t, func(t *testing.T, _ *coretest.Stage, w *sealsWorld, _ func()) {
		const day = 24 * time.Hour
		start := time.Now()
		for _, c := range []struct {
			period, maximum time.Duration
			alarm           string
		}{{day, 0, ""}, {0, 20 * day, ""}, {0, 10 * day, "cannot be renewed"}, {day, 0, ""}, {30 * time.Second, 0, "less than an hour"}} {
			var expires time.Time
			w.with(func() {
				w.renew = func() seal.Validity {
					if !expires.IsZero() && time.Now().After(expires) {
						t.Errorf("%+v: the token has expired", c)
					}
					if expires = time.Now().Add(c.period); c.maximum > 0 {
						expires = start.Add(c.maximum)
					}
					return seal.Validity{Expires: expires}
				}
			})
			if alarm := w.after(3*time.Minute, "seal-expiration"); !strings.Contains(alarm, c.alarm) || c.alarm == "" && alarm != "" {
				t.Errorf("%+v: the alarm is %q", c, alarm)
			}
		}
	})
}
