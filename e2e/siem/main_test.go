//go:build accept && linux

// Package siem checks the delivery of audit logs with real processes and real receivers.
package siem

import (
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// patience is for a backlog on a busy machine.
const patience = 10 * time.Minute

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func addSink(t *testing.T, c *client.Client, name string, settings *conclavev1.AuditSink) {
	t.Helper()
	input := must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(settings))(t)
	testwait.Eventually(t, func() error { // The write is idempotent.
		_, err := c.Call(t.Context(), "write", "sys/audit-sinks/"+name, json.RawMessage(input))
		return err
	})
}

// logOf returns the lines that a node's files have now.
func logOf(t *testing.T, dataDir string) (lines []string) {
	t.Helper()
	f := audit.FollowDir(filepath.Join(dataDir, "audit"), 0)
	defer f.Close()
	for line, err := f.Next(); err != io.EOF; line, err = f.Next() {
		lines = append(lines, string(must(line, err)(t).Text))
	}
	return lines
}

// place is where a native event is in the logs.
type place struct {
	node string
	n    int
}

func placeOf(event string) (p place, ok bool) {
	i := strings.LastIndex(event, `,"node":"`)
	var end struct {
		Node string
		N    *int
	}
	if i < 0 || json.Unmarshal([]byte("{"+event[i+1:]), &end) != nil || end.N == nil {
		return p, false
	}
	return place{end.Node, *end.N}, true
}

// compare returns an error unless the events have each line of the logs.
func compare(logs map[string][]string, events []string, ordered, once bool) error {
	seen, next := map[place]bool{}, map[string]int{}
	for _, event := range events {
		p, ok := placeOf(event)
		switch {
		case !ok:
			return fmt.Errorf("an event is no line of a log: %s", event)
		case p.n >= len(logs[p.node]): // written since
			continue
		case event != logs[p.node][p.n]:
			return fmt.Errorf("%v arrived as %s", p, event)
		case seen[p] && once:
			return fmt.Errorf("%v arrived twice", p)
		case seen[p]:
			continue
		case ordered && p.n != next[p.node]:
			return fmt.Errorf("%v arrived before record %d", p, next[p.node])
		}
		seen[p] = true
		next[p.node]++
	}
	for node, lines := range logs {
		if next[node] != len(lines) {
			return fmt.Errorf("%d of %d records of %s have arrived", next[node], len(lines), node)
		}
	}
	return nil
}

func run(t *testing.T, dir, input string, env []string, args ...string) string {
	t.Helper()
	x := exec.CommandContext(t.Context(), args[0], args[1:]...)
	var stderr strings.Builder
	x.Dir, x.Env, x.Stdin, x.Stderr = dir, env, strings.NewReader(input), &stderr
	out, err := x.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}

// restart makes a cluster of one node read its configuration again.
func restart(c *harness.Cluster) {
	c.Nodes[0].Stop()
	c.Nodes[0].Start()
	c.Unseal()
	c.AwaitReady()
}
