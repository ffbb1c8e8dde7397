package snapshot

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// writeLog begins or continues a log, and returns its directory.
func writeLog(t *testing.T, dir, node string) string {
	t.Helper()
	log, err := audit.Open(audit.Options{Dir: dir, Node: node, Cluster: "c"})
	if err == nil {
		_, err = log.Append(&audit.Record{Kind: audit.Event, Time: time.Now(), Path: "sys/test"})
		err = errors.Join(err, log.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// The records of a restored node made an outdated log of the lost node appear complete. Replayed
// alone, they kept the complete log from being accepted.
func TestRestoredNodeSaysNothingAboutTheLostPeriod(t *testing.T) {
	t.Parallel()
	begin := func(node string) string { return writeLog(t, filepath.Join(t.TempDir(), "audit"), node) }
	old, continued, restore := begin("n1"), begin("n1"), time.Now()
	restored, joined := begin("n1"), begin("n2")
	writeLog(t, continued, "n1")
	for name, test := range map[string]struct {
		replays [][]string
		saved   time.Duration // relative to the records of the old log
		intact  bool
	}{
		"only the new log":       {[][]string{{restored}}, 0, false},
		"the new log first":      {[][]string{{restored}, {old}}, 0, true},
		"a node with a new ID":   {[][]string{{old, joined}}, 0, true},
		"both logs":              {[][]string{{old, restored}}, 0, true},
		"a continued log":        {[][]string{{continued}}, 0, true},
		"a log that starts late": {[][]string{{old, restored}}, -time.Hour, false},
	} {
		loss := &conclavev1.LostWrites{
			Cause: withdrawal.Recovery, FromSnapshot: true, Cluster: "c", Nodes: []string{"n1"},
			Since: timestamppb.New(restore.Add(test.saved)), Until: timestamppb.New(restore),
		}
		var logs []*conclavev1.ReplayedLog
		for _, paths := range test.replays {
			l, err := readLost(paths, loss)
			if err != nil {
				t.Fatal(err)
			}
			logs = append(logs, l.Logs()...)
		}
		endsLater := func(l *conclavev1.ReplayedLog) bool { return l.Ends.AsTime().After(restore) }
		if areIntact(logs) != test.intact || slices.ContainsFunc(logs, endsLater) {
			t.Errorf("%s: the logs are %v", name, logs)
		}
	}
}

// The numbers of the restored node's records were taken for those of the lost node.
func TestExportThatSpansARestore(t *testing.T) {
	t.Parallel()
	lines := func() []string {
		dir := filepath.Join(t.TempDir(), "audit")
		for range 8 {
			writeLog(t, dir, "n1")
		}
		text, err := os.ReadFile(filepath.Join(dir, "0000000000000000.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Split(string(text), "\n")[:9]
	}
	old, restore, restored := lines(), timestamppb.Now(), lines()
	loss := &conclavev1.LostWrites{Cause: withdrawal.Recovery, FromSnapshot: true, Cluster: "c", Nodes: []string{"n1"}, Since: restore, Until: restore}
	for name, test := range map[string]struct {
		lines  []string
		intact bool
	}{
		"the end of the old log": {slices.Concat(old[6:], restored[:3]), true},
		"the new log first":      {slices.Concat(restored[:3], old[6:]), true},
		"a gap in the new log":   {slices.Concat(old[:3], restored[:2], restored[6:]), true},
		"a gap in the old log":   {slices.Concat(old[:3], old[6:], restored), false},
		"only the new log":       {restored, false},
	} {
		export := filepath.Join(t.TempDir(), "export.json")
		if err := os.WriteFile(export, []byte(strings.Join(test.lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		l, err := readLost([]string{export}, loss)
		if err != nil {
			t.Fatal(err)
		}
		if areIntact(l.Logs()) != test.intact {
			t.Errorf("%s: the logs are %v", name, l.Logs())
		}
	}
}

func TestLostMarksOfFindingsAreNamed(t *testing.T) {
	t.Parallel()
	for field, want := range map[string]bool{"marked": true, "rotated": true, "state": false} {
		changes := changesOfEvent(&audit.Record{Path: "sys/findings/state", Fields: []audit.Field{{Name: field, Value: "secret/key"}}})
		if named := len(changes) == 1 && changes[0].Path == withdrawal.Compromised && changes[0].Fields["path"] == "secret/key"; named != want {
			t.Errorf("%s: the changes are %v", field, changes)
		}
	}
}

func TestLostRemovalsOfAReviewAreRepeated(t *testing.T) {
	t.Parallel()
	line := withdrawal.Line("write", "/sys/teams/web/prod/remove", "member", "userpass:vic")
	changes := changesOfEvent(&audit.Record{Path: withdrawal.GrantRemoved, Fields: []audit.Field{{Name: "namespace", Value: "eu"}, {Name: withdrawal.Field, Value: line}}})
	if len(changes) != 1 || withdrawal.Key(changes[0]) != withdrawal.Key(withdrawal.Change(line, "eu", "")) {
		t.Errorf("the changes are %v", changes)
	}
}

func TestRepeatableMarkIsNotNamed(t *testing.T) {
	t.Parallel()
	if changes := changesOfEvent(&audit.Record{Path: withdrawal.Compromised, Fields: []audit.Field{{Name: withdrawal.Repeatable, Value: "true"}}}); len(changes) > 0 {
		t.Errorf("the changes are %v", changes)
	}
}
