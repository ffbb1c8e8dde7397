//go:build accept && linux

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A primary and its follower are upgraded node by node in either order, and replication continues.
// A primary that went first used to raise its format, which cut off the follower.
func TestUpgradeOfAPair(t *testing.T) {
	t.Parallel()
	from := since(harness.Release04) // the newest release may have today's format
	if testsize.Short() {
		from = built()
	}
	each(t, from, func(t *testing.T, r release) {
		t.Run("primary first", func(t *testing.T) {
			t.Parallel()
			testPrimaryFirst(t, r)
		})
		t.Run("follower first", func(t *testing.T) {
			t.Parallel()
			testFollowerFirst(t, r)
		})
	})
}

func testPrimaryFirst(t *testing.T, r release) {
	east, west := startPair(t, r)
	if r.format < 6 { // such a leader does not report the format of its follower
		east.warns("not verified")
	}
	east.upgrade(east.cluster.Nodes...)
	east.replicatesTo(west)

	last := west.cluster.Nodes[0]
	west.upgrade(west.cluster.Others(last)...)
	east.lead(east.cluster.Others(east.cluster.Leader())[0])
	east.replicatesTo(west)
	if r.format < member.NewestFormat {
		const advice = "upgrade all nodes of the follower"
		east.awaitPair("waiting", func(s pairStatus) bool { return s.Connected && strings.Contains(s.FormatWait, advice) })
		east.warns(advice)
		east.formatIs(r.format)
	}
	n := east.cluster.Nodes[0]
	east.change(n, r.build(), n.AwaitReady) // the wait keeps a downgrade possible
	east.upgrade(n)

	west.upgrade(last)
	east.awaitNewestFormat()
	west.awaitNewestFormat()
	east.replicatesTo(west)
	east.warns("")
	west.promote(east)
	west.serves(east.written)
}

func testFollowerFirst(t *testing.T, r release) {
	east, west := startPair(t, r)
	west.upgrade(west.cluster.Nodes...)
	west.awaitNewestFormat()
	east.replicatesTo(west)

	// After a failover in the mixed pair, the release follows this version if it can.
	warning := west.promote(east)
	west.serves(east.written)
	const stalled = "receives no writes"
	if r.format < member.NewestFormat {
		if !strings.Contains(warning, stalled) {
			t.Errorf("the promotion does not warn of the older primary:\n%s", warning)
		}
		west.awaitPair("cut off", func(s pairStatus) bool { return !s.Connected && strings.Contains(s.Problem, stalled) })
		west.warns(stalled)
	} else {
		west.replicatesTo(east)
	}

	east.upgrade(east.cluster.Nodes...)
	east.awaitNewestFormat()
	west.replicatesTo(east)
	west.warns("")
	east.promote(west)
	east.serves(west.written)
}

// paired is one cluster of a pair. Its operator has today's CLI.
type paired struct {
	*mixed
	// written is the value of the last write.
	written string
}

func startPair(t *testing.T, r release) (primary, follower *paired) {
	start := func() *paired {
		c := harness.Start(t, harness.Options{Nodes: testsize.Rounds(3, 2), Shares: 1, Threshold: 1, Build: r.build()})
		return &paired{mixed: &mixed{T: t, cluster: c}}
	}
	primary, follower = start(), start()
	follower.cluster.Run(primary.cluster.Run("", "operator", "dr", "token"), "operator", "dr", "follow")
	primary.replicatesTo(follower)
	return primary, follower
}

// run runs a command line with today's CLI, and returns both outputs.
func (p *paired) run(line string) (string, error) {
	path := "PATH=" + filepath.Dir(harness.Binary(p, harness.Build{})) + ":" + os.Getenv("PATH")
	out, err := shell(p, p.cluster.Dir, append(p.cluster.Environment(), path), line)
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	return out, err
}

func (p *paired) mustRun(line string) string {
	p.Helper()
	out, err := p.run(line)
	if err != nil {
		p.Fatal(err)
	}
	return out
}

type pairStatus struct {
	Role       string    `json:"role"`
	AsOf       time.Time `json:"current_as_of"`
	Connected  bool      `json:"connected"`
	Problem    string    `json:"problem"`
	FormatWait string    `json:"format_wait"`
}

func (p *paired) awaitPair(what string, wanted func(pairStatus) bool) {
	p.Helper()
	testwait.Eventually(p, func() error {
		out, err := p.run("conclave operator dr status -o json 2> /dev/null")
		if err != nil {
			return err
		}
		var status pairStatus
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return err
		}
		if !wanted(status) {
			return fmt.Errorf("not %s: %s", what, out)
		}
		return nil
	})
}

func (p *paired) upgrade(nodes ...*harness.Node) {
	p.Helper()
	for _, n := range nodes {
		p.change(n, harness.Build{}, n.AwaitReady)
	}
}

// replicatesTo writes a new value, and waits until the follower has all writes.
func (p *paired) replicatesTo(follower *paired) {
	p.Helper()
	p.written = fmt.Sprint(time.Now().UnixNano())
	p.mustRun("conclave kv put secret/note value=" + p.written)
	acknowledged := time.Now()
	follower.awaitPair("current", func(s pairStatus) bool { return s.AsOf.After(acknowledged) })
}

func (p *paired) serves(want string) {
	p.Helper()
	if got := p.mustRun("conclave kv get secret/note --field value"); strings.TrimSpace(got) != want {
		p.Errorf("after the failover, the value is %q, want %q", got, want)
	}
}

// warns waits until upgrade-check exits with code 0 and has a warning, or none if the text is
// empty.
func (p *paired) warns(text string) {
	p.Helper()
	testwait.Eventually(p, func() error {
		out, err := p.run("conclave operator upgrade-check")
		_, warning, _ := strings.Cut(out, "Warning: ")
		if (warning == "") != (text == "") || !strings.Contains(warning, text) {
			return fmt.Errorf("want the warning %q in:\n%s", text, out)
		}
		return err
	})
}

// promote completes a planned failover, and returns the output of its start.
func (p *paired) promote(primary *paired) string {
	p.Helper()
	out := p.mustRun("conclave operator dr promote start")
	p.cluster.Run(p.cluster.Shares[0]+"\n", "operator", "share", "submit", "promote")
	p.awaitPair("the primary", func(s pairStatus) bool { return s.Role == "primary" })
	primary.awaitPair("the follower", func(s pairStatus) bool { return s.Role == "follower" })
	return out
}
