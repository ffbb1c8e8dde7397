//go:build accept && linux

package speed

import (
	"context"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// company is a cluster with 100 teams, each with a role, a policy and an equal share of the
// secrets. A service has 100 secrets in two environments. One rotation policy covers all.
type company struct {
	*system
	cluster *harness.Cluster
	size    int
	// reader has the policy of one team.
	reader *system
}

func newCompany(t *testing.T, nodes, size int) *company {
	c := startCluster(t, harness.Options{Nodes: nodes, Configure: func(n *harness.Node) { n.Configure("ui = true") }})
	s := &system{t: t, pids: pidsOf(c), web: harness.HTTPS(t, string(c.Config().CA)), token: c.RootToken, urls: []string{c.Leader().HTTP()}}
	s.must("POST", "sys/auth/approle", `{"type": "approle"}`)
	s.must("POST", "sys/rotation/policies/all", `{"max_age": "90d"}`)
	for i := range 100 {
		team := fmt.Sprint("team-", i)
		s.must("PUT", "sys/policies/acl/"+team, `{"policy": %q}`, `path "secret/+/`+team+`/*" { capabilities = ["read", "list"] }`)
		s.must("POST", "auth/approle/role/"+team, `{"token_policies": [%q]}`, team)
	}
	kv, loading := conclavev1.NewKVClient(c.Client(c.Leader()).Conn()), make(chan bool, 8)
	forEach(t, size/100, func(service int) error {
		loading <- true
		defer func() { <-loading }()
		batch, team := new(conclavev1.BatchWriteRequest), fmt.Sprint("team-", service%100)
		for i := range 100 {
			environment := []string{"dev", "prod"}[i%2]
			batch.Writes = append(batch.Writes, &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: &conclavev1.PutRequest{
				Path:     fmt.Sprintf("%s/service-%d/%s/key-%d", team, service, environment, i),
				Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: fmt.Appendf(nil, `{"api_key":%q}`, valueOf(100*service+i))}},
				Metadata: &conclavev1.Metadata{Owner: &team, Environment: &environment, Class: conclavev1.Class_CLASS_API_KEY.Enum()},
			}}})
		}
		_, err := kv.BatchWrite(t.Context(), batch)
		return err
	})
	reader := *s
	reader.token = s.must("POST", "auth/token/create", `{"policies": ["team-77"]}`).Auth.ClientToken
	co := &company{s, c, size, &reader}
	co.awaitIndex()
	return co
}

// oneSecret exists in every company, and its reader may read it.
const oneSecret = "team-77/service-77/dev/key-0"

func (c *company) awaitIndex() {
	for _, n := range c.cluster.Nodes {
		testwait.Within(c.t, 3*time.Minute, func() error {
			_, metrics, err := n.Get("/metrics")
			if err == nil && !strings.Contains(metrics, fmt.Sprintf("\nconclave_indexed_credentials %s\n", strconv.FormatFloat(float64(c.size), 'g', -1, 64))) {
				err = fmt.Errorf("%s has not indexed all secrets", n.ID)
			}
			return err
		})
	}
}

// cpu returns the CPU time that the nodes use during a call.
func (c *company) cpu(do func()) time.Duration {
	before, _ := scheduled(c.t, c.cluster)
	do()
	after, _ := scheduled(c.t, c.cluster)
	return after - before
}

// signIn opens a console session, and returns a function that loads a page in it.
func (s *system) signIn() (visit func(page string) string) {
	browser := *s.web
	browser.Jar, _ = cookiejar.New(nil)
	read := func(r *http.Response, err error) string {
		if err != nil {
			s.t.Fatal(err)
		}
		defer func() { _ = r.Body.Close() }()
		text, err := io.ReadAll(r.Body)
		if err != nil || r.StatusCode != http.StatusOK {
			s.t.Fatal(r.Request.URL, r.Status, err)
		}
		return string(text)
	}
	address, form := s.urls[0]+"/ui/sign-in?method=token", url.Values{"token": {s.token}}
	for _, field := range regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`).FindAllStringSubmatch(read(browser.Get(address)), -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	if !strings.Contains(read(browser.PostForm(address, form)), "What needs attention") {
		s.t.Fatal("the sign-in does not lead to the overview")
	}
	return func(page string) string { return read(browser.Get(s.urls[0] + "/ui/" + page)) }
}

func TestCostOfOverviews(t *testing.T) {
	testsize.Bench(t)
	const method = "three nodes with 100,000 labeled secrets, a minute after a load in batches; CPU time of all nodes; medians of 7 turns, but one sign-in"
	c := newCompany(t, 3, 100_000)
	<-time.After(time.Minute)
	quiet := memory(t, c.cluster)
	harness.Figure(t, "RssAnon of the largest node", "1,500 bytes", "a quiet node holds %d bytes for each secret", quiet/c.size)
	times := map[string][]time.Duration{"first sign-in": {c.cpu(func() { c.signIn() })}}
	checklist := func() { c.must("GET", "sys/checklist?fresh=true", "") }
	checklist()
	harness.Figure(t, "RssAnon of the largest node", "1.5", "memory after a sign-in and a checklist is %.2f times that of a quiet node", float64(memory(t, c.cluster))/float64(quiet))

	for round := range 7 {
		for _, command := range []string{"kv search secret --owner nobody", "inventory --owner nobody", "kv list secret --recursive"} {
			times[command] = append(times[command], c.cpu(func() { c.cluster.Run("", strings.Fields(command)...) }))
		}
		times["checklist"] = append(times["checklist"], c.cpu(checklist))
		c.must("POST", "sys/rotation/policies/one", `{"path": "secret/%s", "max_age": "%dd"}`, oneSecret, 30+round)
		for _, name := range []string{"search after a policy change", "repeated search"} {
			times[name] = append(times[name], c.cpu(func() { c.must("GET", "sys/search?query=zzzz", "") }))
		}
	}
	for _, x := range [][3]string{
		{"inventory --owner nobody", "kv search secret --owner nobody", "5"},
		{"checklist", "kv list secret --recursive", "2"},
		{"first sign-in", "kv list secret --recursive", "2"},
		{"search after a policy change", "repeated search", "5"},
	} {
		a, b := load.Median(times[x[0]]), load.Median(times[x[1]])
		harness.Figure(t, method, x[2], "%s (%s) over %s (%s): %.2f", x[0], milliseconds(a), x[1], milliseconds(b), a.Seconds()/b.Seconds())
	}
	for _, command := range []string{"inventory", "rotation report"} {
		harness.Figure(t, "one run", "none", "the whole %s: %s", command, milliseconds(c.cpu(func() { c.cluster.Run("", strings.Fields(command)...) })))
	}
	c.readsDuringEvidence("compliant")
}

func (c *company) readsDuringEvidence(kind string) {
	p99 := func(during func()) time.Duration {
		reads := load.Start(1, func(ctx context.Context, _, _ int) error {
			_, err := c.reader.send(ctx, request{"GET", "secret/data/" + oneSecret, nil}, 0)
			return err
		})
		during()
		if reads.Stop(); len(reads.Failures()) > 0 {
			c.t.Error(reads.Failures()[0])
		}
		return reads.Quantile(0.99)
	}
	idle, began, result := p99(func() { <-time.After(5 * time.Second) }), time.Now(), "is built"
	busy := p99(func() {
		in := &conclavev1.CreateEvidenceRequest{Framework: "iso27001", Since: timestamppb.New(began.AddDate(0, -3, 0))}
		if _, err := c.cluster.Client(c.cluster.Leader()).Evidence().Create(c.t.Context(), in); err != nil {
			result = fmt.Sprintf("fails (%v)", err)
		}
	})
	harness.Figure(c.t, "one HTTP client reads from the leader without pauses, for 5 s and then during one pack", "none",
		"%d %s secrets: an evidence pack %s in %.1f s; the p99 of reads is %s instead of %s, %.1f times; the leader then has %d MiB",
		c.size, kind, result, time.Since(began).Seconds(), milliseconds(busy), milliseconds(idle), busy.Seconds()/idle.Seconds(), memory(c.t, c.cluster)>>20)
}

func TestFirstPagesOfAMillionSecrets(t *testing.T) {
	testsize.Bench(t)
	companies := [2]*company{newCompany(t, 1, 100_000), newCompany(t, 1, 1_000_000)}
	<-time.After(20 * time.Second)
	table := "| page | caller | 100,000 | 1,000,000 | ratio |\n|---|---|--:|--:|--:|"
	for _, caller := range []string{"administrator", "reader"} {
		var get [2]func(page string)
		for i, c := range companies {
			s := map[string]*system{"administrator": c.system, "reader": c.reader}[caller]
			visit := s.signIn()
			get[i] = func(page string) {
				if page, inConsole := strings.CutPrefix(page, "ui/"); inConsole {
					visit(page)
				} else {
					s.must("GET", page, "")
				}
			}
		}
		for _, page := range []string{
			"sys/inventory?limit=100", "sys/inventory?limit=100&owner=nobody", "sys/rotation/report?limit=100", "sys/checklist?fresh=true",
			"ui/", "ui/secrets", "ui/secrets?order=changed", "ui/secrets?q=env:prod", "ui/rotation", "ui/secrets?q=zzzz", "ui/secrets?q=key-1",
		} {
			if caller == "reader" && strings.HasPrefix(page, "sys/checklist") {
				continue
			}
			var times [2][]time.Duration
			for round := range 2 * 15 {
				i := round % 2
				companies[i].must("POST", "secret/data/"+oneSecret, `{"data": {"api_key": %q}}`, valueOf(round))
				began := time.Now()
				get[i](page)
				times[i] = append(times[i], time.Since(began))
			}
			few, many := load.Median(times[0]), load.Median(times[1])
			table += fmt.Sprintf("\n| %s | %s | %s | %s | %.1f |", page, caller, milliseconds(few), milliseconds(many), many.Seconds()/few.Seconds())
		}
	}
	harness.Table(t, table)
	harness.Figure(t, "two single nodes; the median latency of 15 alternating requests over TLS, each after a write; the reader has one of 100 teams", "3", "see the table")

	large := companies[1]
	large.readsDuringEvidence("compliant")
	large.cluster.Nodes[0].Stop()
	large.cluster.Nodes[0].Start()
	testwait.Within(t, 3*time.Minute, large.cluster.TryUnseal)
	began := time.Now()
	large.awaitIndex()
	harness.Figure(t, "one restart", "none", "the index of 1,000,000 secrets is complete %.1f s after the unseal", time.Since(began).Seconds())
	large.must("DELETE", "sys/rotation/policies/all", "")
	large.must("GET", "sys/search?query=zzzz", "") // waits for the index
	large.readsDuringEvidence("noncompliant")
}
