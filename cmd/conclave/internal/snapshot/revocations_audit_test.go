package snapshot

import (
	"cmp"
	"path/filepath"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit"
)

// A log whose older files were gone ended the hold, as if it had all revocations.
func TestLogsWithoutTheirOlderFiles(t *testing.T) {
	t.Parallel()
	dir, first := filepath.Join(t.TempDir(), "audit"), time.Now().Truncate(time.Second)
	log, err := audit.Open(audit.Options{Dir: dir, Node: "n1", Cluster: "c1", SegmentBytes: 1})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		at, err := log.Append(&audit.Record{Time: first.Add(time.Duration(i) * time.Second), Kind: audit.Event, ID: "id", Path: "sys/test"})
		if err = cmp.Or(err, log.Synced(t.Context(), at)); err != nil {
			t.Fatal(err)
		}
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(files) < 3 {
		t.Fatalf("the log has the files %v: %v", files, err)
	}
	for _, test := range []struct {
		logs     []string
		complete bool
	}{{[]string{dir}, true}, {files, true}, {files[2:], false}} {
		found, err := readRevocations(new(cobra.Command), test.logs)
		if err != nil {
			t.Fatal(err)
		}
		if since := found.completeSince(); since.IsZero() != test.complete || !test.complete && !since.After(first) {
			t.Errorf("%v are complete since %v", test.logs, since)
		}
	}
}
