package scenarios_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// alarmed is a node that keeps its alarms.
type alarmed struct {
	*coretest.Node
	mu     sync.Mutex
	raised map[string]string
}

func (n *alarmed) Now() time.Time { return time.Now() }

func (n *alarmed) View(ctx context.Context) (s *fsm.State, _ time.Time, err error) {
	s, _, err = n.Node.View(ctx)
	return s, n.Now(), err
}

func (n *alarmed) Alarm(key, text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.raised[key] = text; text == "" {
		delete(n.raised, key)
	}
}

// sinkStage is a cluster in virtual time whose sinks write files. Its configuration has the sink
// "own".
type sinkStage struct {
	*coretest.Stage
	node *alarmed
	dir  string
}

func inStage(t *testing.T, test func(*sinkStage)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := &sinkStage{dir: t.TempDir(), node: &alarmed{raised: map[string]string{}}}
		own := &sink.Settings{Type: "file", Address: filepath.Join(s.dir, "own"), Exclude: []string{"path=secret/*"}}
		s.Stage = coretest.New(t, coretest.Options{
			Sinks: auditsink.Config{Directory: s.dir, Sinks: map[string]*sink.Settings{"own": own}},
			Wrap:  func(n *coretest.Node) (domain.Node, core.Peers) { s.node.Node = n; return s.node, nil },
		}).Unseal()
		test(s)
	})
}

func pass(d time.Duration) { <-time.After(d) }

func (s *sinkStage) add(name, settings string) {
	s.Helper()
	s.JSON(engine.Write, "sys/audit-sinks/"+name, `{"type": "file", `+settings+`}`)
}

func (s *sinkStage) write(name string) {
	s.Helper()
	s.JSON(engine.Write, "secret/data/"+name, `{"data": {"k": "v"}}`)
}

func (s *sinkStage) fails(verb engine.Verb, path, input, want string) {
	s.Helper()
	if _, err := s.Do(s.Request(verb, path, &conclavev1.CallRequest{Input: []byte(input)})); err == nil || !strings.Contains(err.Error(), want) {
		s.Errorf("%s %s %s: got %v, want %q", verb, path, input, err, want)
	}
}

// received returns what a file has after some seconds: the paths of responses, and of events with
// the sink that they name.
func (s *sinkStage) received(file string) (got []string) {
	pass(5 * time.Second)
	text, _ := os.ReadFile(filepath.Join(s.dir, file)) // A missing file has no events.
	for line := range strings.Lines(string(text)) {
		if r, err := audit.Parse([]byte(line)); err == nil && r.Kind != audit.Request {
			got = append(got, strings.TrimSpace(r.Path+" "+r.Field("sink")))
		}
	}
	return got
}

func (s *sinkStage) want(file string, counts map[string]int) {
	s.Helper()
	got := s.received(file)
	for event, n := range counts {
		if have := len(slices.DeleteFunc(slices.Clone(got), func(e string) bool { return e != event })); have != n {
			s.Errorf("%s has %q %d times, want %d: %q", file, event, have, n, got)
		}
	}
}

func (s *sinkStage) wantAlarms(want ...string) {
	s.Helper()
	pass(time.Second)
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	if got := slices.Sorted(maps.Keys(s.node.raised)); !slices.Equal(got, want) {
		s.Errorf("the alarms are %v, want %q", s.node.raised, want)
	}
}

// block makes writes to a file fail, until the returned function is called.
func (s *sinkStage) block(file string) (unblock func()) {
	s.Helper()
	if err := os.Mkdir(filepath.Join(s.dir, file), 0o700); err != nil {
		s.Fatal(err)
	}
	return func() {
		if err := os.Remove(filepath.Join(s.dir, file)); err != nil {
			s.Fatal(err)
		}
		pass(15 * time.Second)
	}
}

func TestOneRequestCannotBlindTheSIEM(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.Run()
		s.write("old")
		pass(time.Minute)
		s.add("a", `"address": "a"`)
		s.add("b", `"address": "b"`)
		s.write("first")
		s.want("a", map[string]int{"secret/data/old": 0, "secret/data/first": 1, "sys/audit/sink/added a": 1})
		s.wantAlarms()

		s.write("theft")
		s.JSON(engine.Delete, "sys/audit-sinks/a", ``)
		s.add("b", `"address": "b", "exclude": ["path=*"]`)
		pass(5 * time.Second)
		s.write("later")
		if got := s.received("a"); got[len(got)-1] != "sys/audit/sink/removed a" || !slices.Contains(got, "secret/data/theft") {
			s.Errorf("the removed sink has %q, want all records up to its removal", got)
		}
		s.want("b", map[string]int{"secret/data/theft": 1, "secret/data/later": 0, "sys/audit/sink/removed a": 1, "sys/audit/sink/changed b": 2})
		s.want("own", map[string]int{"secret/data/theft": 0, "sys/audit/sink/removed a": 1, "sys/audit/sink/changed b": 1})
		s.wantAlarms("audit-sink-changed/a", "audit-sink-changed/b")
		s.JSON(engine.Write, "sys/audit-sinks/a/acknowledge", ``)
		s.wantAlarms("audit-sink-changed/b")

		for _, path := range []string{"sys/audit-sinks/", "sys/audit/"} {
			s.fails(engine.Delete, path+"own", ``, "configuration file")
			s.fails(engine.Delete, path+"log", ``, "built-in")
		}
		s.fails(engine.Write, "sys/audit-sinks/own", `{"type": "discard"}`, "configuration file")
		s.fails(engine.Write, "sys/audit/own", `{"type": "file", "options": {"file_path": "discard"}}`, "configuration file")
	})
}

func TestSinksShareNoFile(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.add("a", `"address": "a"`)
		s.fails(engine.Write, "sys/audit-sinks/b", `{"type": "file", "address": "./own"}`, "sink own already writes")
		s.fails(engine.Write, "sys/audit/b", `{"type": "file", "options": {"file_path": "`+s.dir+`/a"}}`, "sink a already writes")
		s.add("a", `"address": "a", "format": "ecs"`)
	})
}

// The node sees the sink only after its removal, as one that was down does.
func TestRemovedSinkGetsItsRecordsFromALateNode(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.add("a", `"address": "a"`)
		s.write("theft")
		s.JSON(engine.Delete, "sys/audit-sinks/a", ``)
		pass(time.Hour)
		s.Run()
		s.want("a", map[string]int{"secret/data/theft": 1, "sys/audit/sink/removed a": 1})
		if needed := s.AuditLog.Needed(); needed != s.AuditLog.SyncedTo() {
			s.Errorf("the records from %d on are still needed", needed)
		}
	})
}

func TestRestoredSinkWaitsForAnOperator(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.add("a", `"address": "a"`)
		s.write("restored")
		root, _ := state.From(s.Node.FSM.State())
		tx := root.Begin(true)
		if err := hold.Put(tx, "restored", time.Now()); err != nil {
			s.Fatal(err)
		}
		if _, err := s.Node.Propose(s.Context(), tx.Txn()); err != nil {
			s.Fatal(err)
		}
		s.Run()
		s.want("a", map[string]int{"secret/data/restored": 0})
		s.JSON(engine.Write, "sys/hold/confirm", ``)
		s.want("a", map[string]int{"secret/data/restored": 1})
	})
}

func TestOldVersionsExpire(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.add("a", `"address": "a"`)
		s.JSON(engine.Delete, "sys/audit-sinks/a", ``)
		pass(24*time.Hour - time.Minute)
		s.Run()
		defer s.RunJobs("tidy")()
		s.wantAlarms("audit-sink-changed/a")
		pass(2 * time.Minute)
		s.wantAlarms()
		if cursors := s.AuditLog.Cursors(); len(cursors) != 1 {
			s.Errorf("the cursors are %v, want only that of the configuration", cursors)
		}
	})
}

func TestFailingSinkWaitsAndSaysSoOnce(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.Run()
		unblock := s.block("a")
		s.add("a", `"address": "a"`)
		s.write("waiting")
		pass(2 * time.Minute)
		s.wantAlarms("audit-sink/a")
		status := s.Must(engine.Read, "sys/audit-sinks/a", new(conclavev1.Nothing)).(*conclavev1.AuditSinkStatus)
		if p := status.Nodes[0]; p.LagRecords < 2 || p.LagSeconds < 100 || !strings.Contains(p.Failure, "not a regular file") {
			s.Errorf("the status is %v", status)
		}
		if s.AuditLog.Needed() >= s.AuditLog.SyncedTo()-2 {
			s.Error("retention may delete undelivered records")
		}
		unblock()
		s.wantAlarms()
		s.want("a", map[string]int{"secret/data/waiting": 1})
		s.want("own", map[string]int{"sys/audit/sink/failing a": 1, "sys/audit/sink/recovered a": 1})
	})
}

func TestCorrectedSinkGetsTheBacklog(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.Run()
		s.block("typo")
		s.add("a", `"address": "typo"`)
		s.write("waiting")
		pass(time.Minute)
		s.add("a", `"address": "a"`)
		s.want("a", map[string]int{"secret/data/waiting": 1})
		s.JSON(engine.Write, "sys/audit-sinks/a/acknowledge", ``)
		s.want("a", map[string]int{"sys/audit/sink/abandoned a": 1})
		if s.wantAlarms(); s.AuditLog.Needed() != s.AuditLog.SyncedTo() {
			s.Error("the former settings still hold records back")
		}
	})
}

func TestOnlyConfiguredSinksRunWhileSealed(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.Run()
		s.add("a", `"address": "a"`)
		pass(time.Second)
		s.JSON(engine.Write, "sys/seal", ``)
		s.want("a", map[string]int{"sys/seal": 1})
		before := len(s.received("a"))
		s.fails(engine.Read, "sys/while-sealed", ``, "sealed")
		if s.want("own", map[string]int{"sys/while-sealed": 1}); len(s.received("a")) != before {
			s.Error("a sealed node has the settings of a sink")
		}
		s.Unseal()
		s.want("a", map[string]int{"sys/seal": 1, "sys/while-sealed": 1})
	})
}

func TestCredentialsAreNeverReadBack(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		token := rand.Text()
		s.JSON(engine.Write, "sys/audit-sinks/hec", `{"type": "splunk", "address": "https://hec.example.com", "token": "`+token+`"}`) // It does not run.
		text := fmt.Sprint(s.JSON(engine.Read, "sys/audit-sinks", ``), s.JSON(engine.Read, "sys/audit-sinks/hec", ``), s.JSON(engine.Read, "sys/audit", ``))
		log, err := os.ReadFile(filepath.Join(s.AuditDir, "0000000000000000.jsonl"))
		if err != nil || strings.Contains(text+string(log), token) || strings.Count(text, "hec.example.com") != 3 {
			s.Errorf("got %s, %v", text, err)
		}
	})
}

func TestAuditDevices(t *testing.T) {
	inStage(t, func(s *sinkStage) {
		s.Run()
		device := func(options string) string { return `{"type": "file", "options": {` + options + `}}` }
		s.JSON(engine.Write, "sys/audit/file", device(`"file_path": "`+s.dir+`/vault.log", "log_raw": "false"`))
		s.block("blocked")
		outside := filepath.Join(s.TempDir(), "a")
		for options, want := range map[string]string{
			``:                                    "file_path is required",
			`"file_path": "` + outside + `"`:      "audit_sink_dir",
			`"file_path": "blocked"`:              "failed its test",
			`"file_path": "a", "log_raw": "true"`: "log_raw",
			`"file_path": "a", "prefix": "x"`:     "prefix",
			`"file_path": "a", "mode": "0755"`:    "mode",
			`"file_path": "a", "format": "jsonx"`: "format",
		} {
			s.fails(engine.Write, "sys/audit/other", device(options), want)
		}
		s.fails(engine.Write, "sys/audit/file", device(`"file_path": "discard"`), "already in use")
		if got := slices.Sorted(maps.Keys(s.JSON(engine.Read, "sys/audit", ``))); !slices.Equal(got, []string{"file/", "log/", "own/"}) {
			s.Errorf("the devices are %q", got)
		}
		s.write("a")
		pass(time.Second)
		if text, err := os.ReadFile(filepath.Join(s.dir, "vault.log")); !strings.Contains(string(text), `"operation":"create","path":"secret/data/a"`) {
			s.Errorf("the device has %s, %v", text, err)
		}
	})
}
