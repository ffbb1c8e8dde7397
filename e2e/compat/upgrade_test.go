//go:build accept && linux

package compat

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// mixed is a cluster with nodes of the release and of today, and a caller at each.
type mixed struct {
	*testing.T
	cluster   *harness.Cluster
	sites     []*site
	corrected []correction
}

// A cluster goes over to this version node by node, and back as long as one node has the release.
// Whichever version leads, each node serves all that it did.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	each(t, built(), testRollingUpgrade)
}

func testRollingUpgrade(t *testing.T, r release) {
	kept := outside(t)
	old, today := r.build(), harness.Build{}
	c := harness.New(t, harness.Options{Build: old})
	m := &mixed{T: t, cluster: c, corrected: r.corrections(t)}
	m.change(c.Nodes[2], today, c.Nodes[2].AwaitSetup)
	c.Init()
	c.Unseal()
	c.Join()
	kept["root"] = c.RootToken
	at := newWorkplace(t, r, c, r.startServices(t, anyHost(), nil))
	for _, n := range c.Nodes {
		m.sites = append(m.sites, visit(t, n, c.Config().CA, kept, at))
	}
	f := r.load(t)
	m.sites[0].fill(r)
	m.sites[0].play(readLines(t, "testdata/work.txt"))
	if r.systems {
		m.sites[0].run("@ recover") // before the pauses between retries grow long
	}
	at.useCLI(t, today)
	for _, n := range c.Nodes {
		m.lead(n)
		m.work(n.ID)
		m.storeVariables(r, "finish the upgrade of all nodes")
	}
	f.use(r, m.sites...)
	m.passCheckpoint()
	if err := writeTraffic(t.Context(), c.Client()); err != nil { // the path is part of the contents
		t.Fatal(err)
	}
	contents := m.sites[0].readAll()
	m.reads(contents)

	n1, n2 := c.Nodes[0], c.Nodes[1]
	stopTraffic := m.startTraffic()
	m.change(n1, today, n1.AwaitReady)
	m.work("with one node of the release")
	m.lead(n1)
	m.storeVariables(r, "finish the upgrade of all nodes")
	m.formatIs(r.format)
	m.adoptNewestFormat(c.Nodes[2])
	m.change(n1, old, n1.AwaitReady)
	m.change(n2, today, n2.AwaitReady)
	m.work("after one has gone back")
	m.formatIs(r.format)
	m.change(n1, today, n1.AwaitReady)
	m.awaitNewestFormat()
	m.work("upgraded")
	stopTraffic()
	m.reads(contents)
	m.storeVariables(r, "")

	if r.format < member.NewestFormat {
		m.rejects(r)
	} else {
		m.change(n1, old, n1.AwaitReady)
		m.work("after a downgrade in the same format")
	}
	testwait.Eventually(t, func() error { // those of a restart pass; that of a node whose state differs stays
		expected := func(alarm string) bool { return strings.Contains(alarm, "has emergency access") } // from contents.txt
		if alarms := slices.DeleteFunc(m.status().Alarms, expected); len(alarms) > 0 {
			return fmt.Errorf("alarms: %v", alarms)
		}
		return nil
	})
}

func writeTraffic(ctx context.Context, k *client.Client) error {
	_, err := k.Call(ctx, "write", "work/traffic", map[string]string{"a": "b"})
	return err
}

// startTraffic requires that no request fails, and that no node counts as outdated.
func (m *mixed) startTraffic() (stop func()) {
	k := m.cluster.Client()
	l := load.Start(1, func(ctx context.Context, _, _ int) error {
		sleep.For(ctx, 100*time.Millisecond)
		return writeTraffic(ctx, k)
	})
	m.Cleanup(l.Stop)
	return func() {
		l.Stop()
		if len(l.Failures()) > 0 || l.Done() == 0 {
			m.Errorf("%d writes have succeeded, and these have failed: %v", l.Done(), l.Failures())
		}
		for _, n := range m.cluster.Nodes {
			if log, err := os.ReadFile(n.Log); err != nil || strings.Contains(string(log), "is outdated") {
				m.Errorf("%s has reported an outdated member: %v", n.ID, err)
			}
		}
	}
}

// adoptNewestFormat leaves a node as an interrupted rise of the format does.
func (m *mixed) adoptNewestFormat(n *harness.Node) {
	n.Stop()
	file := filepath.Join(n.Dir, "node.json")
	text, err := os.ReadFile(file)
	if err == nil {
		text = regexp.MustCompile(`"format": \d+`).ReplaceAll(text, fmt.Appendf(nil, `"format": %d`, member.NewestFormat))
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		m.Fatal(err)
	}
	n.Start()
	n.AwaitReady()
}

// storeVariables writes a secret with the class variables, which format 4 adds. If rejection is not
// empty, the write must fail with that text and store nothing.
func (m *mixed) storeVariables(r release, rejection string) {
	m.Helper()
	if r.format != 3 || member.NewestFormat < 4 {
		return
	}
	s := m.sites[0]
	err := s.command("conclave kv put secret/settings PORT=8080 --class variables --owner shop --env dev")
	status, a := s.do(request{Method: http.MethodGet, Path: "secret/metadata/settings"})
	switch {
	case rejection == "":
		if err != nil || dig(a, "data.class") != "variables" {
			m.Errorf("after the upgrade, the write returns %v, and the metadata is %v", err, a)
		}
	case err == nil || !strings.Contains(err.Error(), rejection) || status != http.StatusNotFound:
		m.Errorf("with a node of the release, the write returns %v, and the metadata has status %d; want %q and 404", err, status, rejection)
	}
}

// rejects checks that a release can neither start on data of a later format nor join its cluster.
func (m *mixed) rejects(r release) {
	m.Helper()
	c, n := m.cluster, m.cluster.Nodes[0]
	m.change(n, r.build(), func() {})
	if code := n.ExitCode(); code == 0 {
		m.Error("the release goes on with data that it does not know")
	}
	m.logged(n, r.rejection)
	m.change(n, harness.Build{}, n.AwaitReady)
	m.work("complete again")
	late := c.Add(r.build())
	_, err := c.Try(c.Run("", "operator", "join-token", late.ID), "operator", "join", "--data-dir", late.Dir)
	if err == nil || !strings.Contains(err.Error(), "install version") {
		m.Errorf("a late node of the release: %v", err)
	}
}

// change stops a node and starts it with another build.
func (m *mixed) change(n *harness.Node, to harness.Build, ready func()) {
	m.Helper()
	n.Use(to) // before it stops, as this may wait for the builds of other tests
	if n.Running() {
		n.Stop()
	}
	n.Start()
	ready()
}

func (m *mixed) lead(n *harness.Node) {
	m.Helper()
	lead(m, m.cluster, n)
}

// lead waits until the leader accepts a successor. A restarted node serves requests before the
// leader knows that it is unsealed.
func lead(t testing.TB, c *harness.Cluster, n *harness.Node) {
	t.Helper()
	testwait.Eventually(t, func() error {
		_, err := c.Try("", "operator", "transfer", n.ID)
		if err != nil && !strings.Contains(err.Error(), "cannot become leader") {
			t.Fatal(err)
		}
		return err
	})
	c.AwaitReady()
}

func (m *mixed) status() *conclavev1.StatusResponse {
	m.Helper()
	s, err := m.cluster.Client(m.cluster.Leader()).Sys().Status(m.Context(), new(conclavev1.StatusRequest))
	if err != nil {
		m.Fatal(err)
	}
	return s
}

// formatIs checks that nothing is written yet that the release would misread. A node of the first
// release reports no format.
func (m *mixed) formatIs(want uint32) {
	m.Helper()
	if f := m.status().Format; f > want {
		m.Errorf("the format is %d", f)
	}
}

func (m *mixed) awaitNewestFormat() {
	m.Helper()
	testwait.Eventually(m, func() error {
		if f := m.status().Format; f != member.NewestFormat {
			return fmt.Errorf("the format is %d", f)
		}
		return nil
	})
}

// work writes, logs in, renews and revokes at each node, and looks at the others for what has come
// of it.
func (m *mixed) work(when string) {
	m.Helper()
	must := func(s *site, want int, r request) any {
		status, a := s.do(r)
		if status != want {
			m.Errorf("%s, %s answers %d %v to %s", when, s.url, status, a, r)
		}
		return a
	}
	for i, s := range m.sites {
		next, last := m.sites[(i+1)%3], m.sites[(i+2)%3]
		text := fmt.Sprintf("%s, by node %d", when, i+1)
		must(s, http.StatusNoContent, request{Method: http.MethodPut, Path: "work/note", Body: encode(m, map[string]string{"text": text})})
		for _, at := range m.sites {
			if got := dig(must(at, http.StatusOK, request{Method: http.MethodGet, Path: "work/note"}), "data.text"); got != text {
				m.Errorf("%s reads %q for %q", at.url, got, text)
			}
		}
		login := request{Method: http.MethodPost, Path: "auth/people/login/dora", Body: `{"password": "orange sofa in the rain"}`, keep: []string{"session=auth.client_token"}}
		must(s, http.StatusOK, login)
		must(next, http.StatusOK, request{As: "session", Method: http.MethodGet, Path: "secret/data/app/db"})
		must(last, http.StatusOK, request{As: "session", Method: http.MethodPost, Path: "auth/token/renew-self"})
		must(next, http.StatusNoContent, request{As: "session", Method: http.MethodPost, Path: "auth/token/revoke-self"})
		for _, at := range m.sites {
			must(at, http.StatusForbidden, request{As: "session", Method: http.MethodGet, Path: "auth/token/lookup-self"})
		}
	}
}

// checkpoint is the entry at which nodes compare their states.
const checkpoint = 1024

// passCheckpoint makes the nodes compare their states.
func (m *mixed) passCheckpoint() {
	m.Helper()
	leader := m.cluster.Client(m.cluster.Leader())
	for m.status().Revision.Index <= checkpoint {
		var writers sync.WaitGroup
		for range 2 { // more would share their entries
			writers.Go(func() {
				for range 100 {
					if _, err := leader.Call(m.Context(), "write", "work/note", map[string]string{"a": "b"}); err != nil {
						m.Error(err)
					}
				}
			})
		}
		writers.Wait()
	}
}

// moving are answers that tell of the nodes, the log and the time.
var moving = []correction{
	{request: regexp.MustCompile(`(GET|LIST) (work|sys/(ha-status|members|time|upgrade-check|snapshots/archives|storage/raft|config/state/sanitized)).*`), field: regexp.MustCompile(`.*`)},
	{request: regexp.MustCompile(`.*`), field: regexp.MustCompile(`data\.revision\.index`)},
	// The days shift if the upgrade spans midnight UTC.
	{request: regexp.MustCompile(`GET sys/search$`), field: regexp.MustCompile(`^data\.(due|expiring)_by_day\.`)},
	{request: regexp.MustCompile(`^GET sys/seals`), field: regexp.MustCompile(`\.last_success$`)},
	// Each node signs its own copy of a CRL. uses.txt verifies one.
	{request: regexp.MustCompile(`^GET (pki|rotating)/(crl|trust/crls)`), field: regexp.MustCompile(`^$`)},
	// A report has its own time, at which a credential of unknown age is due.
	{request: regexp.MustCompile(`GET sys/(checklist|inventory|search|rotation/report)$`), field: regexp.MustCompile(`^data\.time$|\.due$`)},
}

// reads compares what the nodes, one after the other, answer with what one has answered.
func (m *mixed) reads(contents []answer) {
	m.Helper()
	for i, want := range contents {
		compare(m, append(moving, m.corrected...), want, m.sites[i%len(m.sites)].answer(want.request))
	}
}

func (m *mixed) logged(n *harness.Node, text string) {
	m.Helper()
	b, err := os.ReadFile(n.Log)
	if err != nil || !strings.Contains(string(b), text) {
		m.Errorf("%s does not say %q: %v", n.ID, text, err)
	}
}
