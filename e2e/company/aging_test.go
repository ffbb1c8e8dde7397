//go:build accept && linux

package company

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/stored"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	week       = 7 * 24 * time.Hour
	signingKey = company.Prod + "/signing-key"
)

// history are the records whose retention in docs/operate/sizing.md is longer than a year.
var history = []string{"core/evidence"}

// aging is a company whose operators do nothing but confirm the time, and what alarms told them a
// week before.
type aging struct {
	*company.Company
	t       *testing.T
	week    int
	actions int
}

func TestCompanyRunsForTwoYears(t *testing.T) {
	t.Parallel()
	c := &aging{Company: company.StartByHand(t, harness.Build{Instrumented: true}), t: t}
	c.Lead.Input("WEEK=0").Run("import", "env", "-", company.Prod+"/config")
	c.Lead.Input("WEEK=0").Run("import", "env", "-", company.Deploy+"/config")
	c.Lead.Input(strings.Repeat("ab", 32)).Run("kv", "put", signingKey, "key=-", "--class", "encryption-key")
	c.Alice.Run("rotation", "policy", "signing", "path="+signingKey, "max_age=6d", "rotator=generate", "grace=1s")
	c.Alice.Run("pki", "setup", "example.internal", "--owner", "payments", "--env", "prod", "--yes")
	c.Alice.Run("write", "auth/github/role/jobs", "role_type=jwt", "user_claim=sub", "bound_audiences=conclave", `bound_claims={"repository":"acme/billing"}`)
	c.Alice.Run("write", "sys/entity-cleanup/github", "unused_for=7d")

	var alarms []string
	var firstYear map[string]int
	key := c.Lead.Run("kv", "get", signingKey, "--field", "key")
	for c.week = 1; c.week <= testsize.Rounds(104, 2); c.week++ {
		c.step()
		c.obey(alarms)
		c.work()
		testwait.Eventually(t, func() error {
			before := key
			if key = c.Lead.Run("kv", "get", signingKey, "--field", "key"); key == before {
				if c.week%8 != 0 { // the policy takes 20 real seconds to notice a step
					_, _ = c.Alice.Try("rotation", "now", signingKey)
				}
				return fmt.Errorf("week %d: the key was not rotated", c.week)
			}
			return nil
		})
		if alarms = c.settledAlarms(); c.week == 52 {
			firstYear = c.countRecords()
		}
	}
	if testsize.Short() {
		return
	}
	testwait.Eventually(t, func() (err error) {
		for kind, n := range c.countRecords() {
			if n > firstYear[kind]+5 && !slices.Contains(history, kind) { // one record a month would exceed this
				err = errors.Join(err, fmt.Errorf("%s grew from %d to %d records in the second year", kind, firstYear[kind], n))
			}
		}
		return err
	})
	t.Logf("%d announced actions; records after one year: %v; after two: %v", c.actions, firstYear, c.countRecords())
}

func (c *aging) step() {
	c.Advance(week)
	testwait.Eventually(c.t, func() error {
		if out, err := c.Alice.Try("operator", "confirm-time"); !strings.Contains(fmt.Sprint(err), "add --yes") {
			return fmt.Errorf("week %d, without --yes: %s%v", c.week, out, err)
		}
		out, err := c.Alice.Try("operator", "confirm-time", "--yes")
		if err == nil && !strings.Contains(out, "Confirmed") {
			err = fmt.Errorf("week %d: %s", c.week, out)
		}
		return err
	})
}

// work is what people, servers and jobs do each week.
func (c *aging) work() {
	value := strconv.Itoa(c.week)
	c.Lead.LogIn()
	c.Developer.LogIn()
	c.Bob.Run("whoami")
	c.Cluster.Run("", "whoami")
	c.Lead.Input(value).Run("kv", "patch", company.Prod+"/config", "WEEK=-")
	if got := c.Server.Run("run", "--path", company.Prod+"/config", "--", "printenv", "WEEK"); strings.TrimSpace(got) != value {
		c.t.Fatalf("in week %d, the server has %q", c.week, got)
	}
	claims := map[string]any{
		"aud": "conclave", "sub": "repo:acme/billing:environment:prod", "repository": "acme/billing", "ref": "refs/heads/main", "environment": "prod",
		"exp": c.Now().Add(time.Hour).Unix(),
	}
	c.CI.WriteFile("id-token", c.GitHub.Sign(claims))
	c.CI.Run("kv", "get", company.Deploy+"/config")
	claims["sub"] = "job-" + value
	c.Developer.Input(c.GitHub.Sign(claims)).Run("write", "auth/github/login", "role=jobs", "jwt=-")
	c.Alice.Run("pki", "issue", "www.example.internal", "--out", filepath.Join(c.t.TempDir(), "web"))
}

var expiringOperator = regexp.MustCompile(`operator certificate,? of ([a-z-]+)`)

// settledAlarms waits until only announcements are left, and until they are of this week.
func (c *aging) settledAlarms() []string {
	var status struct {
		Alarms      []string
		Expirations []struct {
			Kind, Name string
			Expires    time.Time
		}
	}
	testwait.Within(c.t, 3*time.Minute, func() error {
		status.Alarms = nil
		if err := json.Unmarshal([]byte(c.Alice.Run("operator", "status", "-o", "json")), &status); err != nil {
			return err
		}
		for _, alarm := range status.Alarms {
			if !expiringOperator.MatchString(alarm) {
				return fmt.Errorf("week %d: %s", c.week, alarm)
			}
		}
		for _, e := range status.Expirations {
			left, announced := e.Expires.Sub(c.Now()), strings.Contains(strings.Join(status.Alarms, "\n"), "of "+e.Name)
			if e.Kind == "operator" && (left < 10*week/7 && !announced || left > 2*week && announced) {
				return fmt.Errorf("week %d: %+v, but the alarms are %q", c.week, e, status.Alarms)
			}
		}
		return nil
	})
	return status.Alarms
}

func (c *aging) obey(alarms []string) {
	for _, match := range expiringOperator.FindAllStringSubmatch(strings.Join(alarms, "\n"), -1) {
		c.actions++
		if u := map[string]*company.User{"alice": c.Alice, "bob": c.Bob}[match[1]]; u != nil {
			u.Renew()
			continue
		}
		out := filepath.Join(c.t.TempDir(), "certificate")
		c.Cluster.Run("", "operator", "cert", "issue", match[1], "--operator", "--ttl", "365d", "--out", out)
		c.Cluster.Run("", "login", "--addr", c.Cluster.Nodes[0].API(), "--ca", out+"/ca.crt", "--cert", out+"/client.crt", "--key", out+"/client.key")
	}
}

func (c *aging) countRecords() map[string]int {
	file, counts := filepath.Join(c.t.TempDir(), "snapshot"), map[string]int{}
	c.Alice.Run("operator", "snapshot", "save", file)
	for owner, paths := range stored.Paths(c.t, file, c.Cluster.Shares) {
		for _, path := range paths {
			kind, _, _ := strings.Cut(strings.TrimPrefix(path, "core/"), "/")
			counts[owner+"/"+kind]++
		}
	}
	return counts
}
