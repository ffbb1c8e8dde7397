//go:build accept && linux

package compat

import (
	"regexp"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// moving are responses that depend on the nodes, the log and the time.
var moving = []correction{
	{request: regexp.MustCompile(`(GET|LIST) sys/(ha-status|members|time|upgrade-check|snapshots/archives|storage/raft|config/state/sanitized).*`), field: regexp.MustCompile(`.*`)},
	{request: regexp.MustCompile(`.*`), field: regexp.MustCompile(`data\.revision\.index`)},
	// The days shift if the test spans midnight UTC.
	{request: regexp.MustCompile(`GET sys/search$`), field: regexp.MustCompile(`^data\.(due|expiring)_by_day\.`)},
	{request: regexp.MustCompile(`^GET sys/seals`), field: regexp.MustCompile(`\.last_success$`)},
	// Each node signs its own copy of a CRL. uses.txt verifies one.
	{request: regexp.MustCompile(`^GET (pki|rotating)/(crl|trust/crls)`), field: regexp.MustCompile(`^$`)},
	// A report has its own time, at which a credential of unknown age is due.
	{request: regexp.MustCompile(`GET sys/(checklist|inventory|search|rotation/report)$`), field: regexp.MustCompile(`^data\.time$|\.due$`)},
}

// The release leads while contents.txt fills a cluster, and this version leads while uses.txt
// changes it. Both versions then read the same from every kind of record.
func TestBothVersionsServeTheSame(t *testing.T) {
	t.Parallel()
	r, kept := newest(), outside(t)
	c := harness.New(t, harness.Options{Build: released})
	upgraded := c.Nodes[2]
	upgraded.Use(today)
	upgraded.Stop()
	upgraded.Start()
	upgraded.AwaitSetup()
	c.Init()
	c.Unseal()
	c.Join()
	kept["root"] = c.RootToken
	at := newWorkplace(t, r, c, r.startServices(t, anyHost(), nil))
	var sites []*site
	for _, n := range c.Nodes {
		sites = append(sites, visit(t, n, c.Config().CA, kept, at))
	}
	sites[0].fill(r)
	sites[0].run("@ recover") // before the pauses between retries grow long

	at.useCLI(t, today)
	mixed{t, c}.lead(upgraded)
	f := r.load(t)
	f.use(r, sites...)
	corrected := append(r.corrections(t), moving...)
	for _, want := range sites[0].readAll() {
		compare(t, corrected, want, sites[2].answer(want.request))
	}
}
