package core_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A request of a kilobyte, of which nobody knows the sender, once wrote a dozen of them: until the
// disk was full and the node stopped.
func TestStrangersCannotFillTheLog(t *testing.T) {
	t.Parallel()
	const calls, most = 5000, 200 << 10
	s := scenario.New(t).Unseal()
	before := logSize(s)
	stranger := func(remote string, i int) {
		path := "secret/data/" + strings.Repeat("\x01", 1000)
		r := s.Request(engine.Read, path, &conclavev1.GetRequest{Mount: "secret", Path: path})
		r.Certificate, r.Remote, r.Token = nil, remote, strings.Repeat("t", 1000)
		if i%2 == 0 { // an open cluster answers anybody that it is open
			r.Ops = []core.Op{{Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{}}}
			if _, err := s.Core.Unseal(t.Context(), r); err != nil {
				t.Fatal(err)
			}
		} else if _, err := s.Do(r); err == nil {
			t.Fatal("a stranger reads")
		}
	}
	for i := range calls {
		stranger(fmt.Sprint("10.0.0.1:", i), i)
	}
	stranger("10.0.0.2:1", 1)
	operator := s.Request(engine.Read, "secret/data/missing", &conclavev1.GetRequest{Path: "missing"})
	operator.Remote = "10.0.0.1:1"
	if _, err := s.Do(operator); !fault.Is(err, fault.NotFound) {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Core.Run(ended); err != nil { // which counts at its end
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		got := map[string]int{}
		_, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
			origin, _, _ := strings.Cut(r.Remote, ":")
			switch {
			case r.Path == "sys/refusals":
				n, err := strconv.Atoi(r.Fields[0].Value)
				got[origin] += n
				return err
			case r.Kind == audit.Response && origin != "":
				got[origin]++
			}
			return nil
		})
		if err != nil {
			return err
		}
		if got["10.0.0.1"] != calls+1 || got["10.0.0.2"] != 1 {
			return fmt.Errorf("of %d calls and another one these are on record: %v", calls+1, got)
		}
		return nil
	})
	if size := logSize(s) - before; size > most {
		t.Errorf("%d calls of strangers took %d bytes of the log", calls, size)
	}
}

// What anybody may ask is allowed, and yet fills the log no faster than what is refused to them.
func TestAnswersForEverybodyCannotFillTheLog(t *testing.T) {
	t.Parallel()
	const calls = 1000
	s := scenario.New(t).Unseal()
	before := logSize(s)
	for range calls {
		r := s.Request(engine.Read, "sys/internal/ui/mounts/"+strings.Repeat("\u00e9", 400), &conclavev1.CallRequest{})
		r.Certificate, r.Remote = nil, "10.0.0.1:1"
		if _, err := s.Do(r); err != nil && !fault.Is(err, fault.Denied) && !fault.Is(err, fault.NotFound) {
			t.Fatal(err)
		}
		r = s.Request(engine.Read, "sys/internal/ui/mounts", &conclavev1.CallRequest{})
		r.Certificate, r.Remote = nil, "10.0.0.1:1"
		if _, err := s.Do(r); err != nil {
			t.Fatal(err)
		}
	}
	if size := logSize(s) - before; size > 200<<10 { // successes and rejections have a limit each
		t.Errorf("%d calls took %d bytes of the log", 2*calls, size)
	}
	mustPair(s)
}

// A login that fails is announced, because it is counted against the name. Whoever guesses names
// fills the log no faster.
func TestGuessesCannotFillTheLog(t *testing.T) {
	t.Parallel()
	const guesses = 1000
	d := scenario.NewDoor(t, nil)
	before := logSize(d.Stage)
	for i := range guesses {
		if err := d.TrySecretID(fmt.Sprint("name", i), "guess"); err == nil {
			t.Fatal("a guess lets in")
		}
	}
	if size := logSize(d.Stage) - before; size > 100<<10 {
		t.Errorf("%d guesses took %d bytes of the log", guesses, size)
	}
	d.ExpectOpen("after many guesses at other names")
	mustPair(d.Stage)
}

// mustPair fails the test unless each call on record has both of its records.
func mustPair(s *scenario.Stage) {
	s.Helper()
	for id, kinds := range auditRecords(s) {
		if len(kinds) != 2 {
			s.Errorf("the call %s has the records %v", id, kinds)
		}
	}
}

// One request can ask for many things, and each has its records.
func TestBatchOfAStranger(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	before := logSize(s)
	r := s.Request(engine.Read, "secret/data/x", &conclavev1.GetRequest{Path: "x"})
	for range 100_000 {
		r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: "x", Input: proto.Message(&conclavev1.GetRequest{})})
	}
	if _, err := s.Do(r); !fault.Is(err, fault.Invalid) {
		t.Fatal(err)
	}
	if size := logSize(s) - before; size > 2000 {
		t.Errorf("a batch that is too long took %d bytes of the log", size)
	}
}

// logSize is the size of the audit log.
func logSize(s *scenario.Stage) (size int64) {
	s.Helper()
	files, err := filepath.Glob(filepath.Join(s.AuditDir, "*.jsonl"))
	if err != nil {
		s.Fatal(err)
	}
	for _, f := range files {
		info, err := os.Stat(f)
		if err != nil {
			s.Fatal(err)
		}
		size += info.Size()
	}
	return size
}
