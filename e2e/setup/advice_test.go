//go:build accept && linux

package setup

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

func TestStatusNamesEachGapUntilItIsClosed(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Shares: 3, Threshold: 2})
	run := func(line string) string { return c.Run("", strings.Fields(line)...) }
	advice := func() []string {
		var status struct{ Advice []string }
		if err := json.Unmarshal([]byte(run("operator status -o json")), &status); err != nil {
			t.Fatal(err)
		}
		return status.Advice
	}
	expect := func(gap string, open bool) {
		t.Helper()
		if all := strings.Join(advice(), "\n"); strings.Contains(all, gap) != open {
			t.Fatalf("want %q to be reported: %v; got:\n%s", gap, open, all)
		}
	}
	gaps := []string{"three voters", "after a restart", "production profile", "0 of 3 key shares", "two operators", "root token", "no webhook", "no snapshots"}
	first := advice()
	if !slices.EqualFunc(first, gaps, strings.Contains) {
		t.Fatalf("a new cluster has the advice %q", first)
	}
	for _, text := range first {
		command := regexp.MustCompile(`'conclave ((?:[a-z-]+ ?){2})`).FindStringSubmatch(text)
		if command == nil || !strings.Contains(run(command[1]+" --help"), "conclave "+strings.TrimSpace(command[1])) {
			t.Errorf("%q names no command", text)
		}
	}

	run("operator profile adopt production --yes")
	expect("production profile", false)
	for _, share := range c.Shares {
		expect("key shares", true)
		c.Run(share, "operator", "share", "verify")
	}
	expect("key shares", false)
	run(regexp.MustCompile(`token revoke [^']+`).FindString(strings.Join(first, "\n")))
	expect("root token", false)
	run("operator snapshot schedule set --every 6h --keep 3 --dir " + t.TempDir())
	expect("no snapshots", false)
	expect("on the leader's machine", true)

	issue := func(args string) { run("operator cert issue " + args + " --out " + filepath.Join(t.TempDir(), "out")) }
	issue("client --policy default")
	expect("two operators", true)
	run("write identity/entity name=ben")
	issue("ben --operator --entity ben")
	expect("two operators", false)
	run("write identity/entity/name/ben disabled=true")
	expect("two operators", true)

	chat := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer chat.Close()
	run("webhook create team " + chat.URL + " --allow-loopback --event * --owner web")
	expect("no webhook", true)
	run("webhook create alarms " + chat.URL + " --allow-loopback --event alarm.*")
	expect("no webhook", false)
	run("webhook delete alarms --yes")
	if out, _ := c.Try("", "operator", "diagnose", "--config", c.Nodes[0].ConfigFile()); !regexp.MustCompile(`memory +(ok|warning)`).MatchString(out) {
		t.Errorf("diagnose does not check the server's memory:\n%s", out)
	}
	expect("no webhook", true)
	response, err := http.Get(c.Nodes[0].Telemetry() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	expect("no webhook", false)
}
