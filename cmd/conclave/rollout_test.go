//go:build linux

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/internal/drilltime"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Scripts run this binary as conclave, so their drills get the allowance too.
func init() { drilltime.Allowance = testsize.Allowance }

// The script in testdata/manual/govern/checklist.after.sh then undoes each step, and tries the
// shortcuts.
func TestRolloutGuide(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	t.Cleanup(receiver.Close)
	after, err := filepath.Abs("testdata/manual/govern/checklist.after.sh")
	if err != nil {
		t.Fatal(err)
	}
	runGuide(t, "govern/checklist.md", fmt.Sprintf("exec bash -euo pipefail '%s' %s\n", after, receiver.URL),
		"https://siem.example.com/ingest", receiver.URL+" --allow-loopback")
}
