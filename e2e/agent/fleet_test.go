//go:build accept && linux

package agent

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// fleetSite has the secret "db" with a rotator, and returns the configuration of a caller that can
// only read it.
func fleetSite(t *testing.T) (*site, client.Config) {
	s := &site{T: t, cluster: harness.Start(t, harness.Options{}), dir: memoryDirectory(t)}
	s.operator = s.cluster.Client()
	s.cluster.Run("first-value", "kv", "put", "secret/db", "password=-", "--class", "password")
	s.cluster.Run("", "rotation", "policy", "db", "path=secret/db", "max_age=90d", "rotator=generate")
	s.cluster.Run(`path "secret/data/db" { capabilities = ["read"] }`, "policy", "write", "app", "-")
	operator := s.cluster.Config()
	token := strings.TrimSpace(s.cluster.Run("", "token", "create", "--policy", "app", "--field", "token"))
	return s, client.Config{Addresses: operator.Addresses, CA: operator.CA, Token: token}
}

// runAgent runs an agent with its own connection. Unless it rereads, its program keeps the first
// value.
func (s *site) runAgent(config client.Config, name string, rereads bool) (stop func()) {
	c, err := client.New(config)
	s.must(err)
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer c.Close()
		err := agent.Serve(ctx, c, agent.Config{
			Directory: s.path(name), ProgramRereads: rereads, Outputs: []agent.Output{{Name: "db", Path: "secret/db", Field: "password"}},
		})
		if err != nil {
			s.Errorf("%s: %v", name, err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(stop)
	return stop
}

// awaitVersions waits for the given number of readers of each version, all of them confirmed.
func (s *site) awaitVersions(want map[uint32]int) (all *client.Readers) {
	s.Helper()
	testwait.Within(s, 3*time.Minute, func() (err error) {
		if all, err = s.operator.KV("secret").Readers(s.Context(), "db"); err != nil {
			return err
		}
		got := map[uint32]int{}
		for _, r := range all.Readers {
			if got[r.Version]++; !r.Confirms {
				return fmt.Errorf("not confirmed: %+v", r)
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			return fmt.Errorf("readers by version: %v, want %v", got, want)
		}
		return nil
	})
	return all
}

func (s *site) awaitSubscriptions(want int) {
	s.Helper()
	testwait.Eventually(s, func() error {
		sum := 0
		for _, node := range s.cluster.Nodes {
			_, metrics, _ := node.Get("/metrics") // a killed node has none
			_, value, _ := strings.Cut(metrics, `conclave_streams{kind="subscriptions"} `)
			n := 0
			_, _ = fmt.Sscan(value, &n)
			sum += n
		}
		if sum != want {
			return fmt.Errorf("%d subscriptions, want %d", sum, want)
		}
		return nil
	})
}

// All programs have one identity and one address.
func TestRotationWaitsForOneProgramOfAFleet(t *testing.T) {
	testsize.Alone(t)
	n := testsize.Rounds(1000, 200)
	s, config := fleetSite(t)
	s.runAgent(config, "job", false)
	job := s.awaitVersions(map[uint32]int{1: 1}).Readers[0]
	var stops []func()
	start := func() { stops = append(stops, s.runAgent(config, fmt.Sprint(len(stops)), true)) }
	for running := 2; running <= n; running++ {
		if start(); running == n || testsize.Short() && running%50 == 0 { // a short run shares the processors with other tests
			s.awaitVersions(map[uint32]int{1: running})
		}
	}
	s.awaitSubscriptions(n)

	s.cluster.Leader().Kill()
	s.write("sys/rotation/rotate/secret/db", nil)
	s.awaitVersions(map[uint32]int{1: 1, 2: n - 1})
	for _, stop := range stops[:n/10] {
		start()
		stop()
	}
	all := s.awaitVersions(map[uint32]int{1: 1, 2: n - 1})
	if s.awaitSubscriptions(n); len(all.Stopped) != 1 || all.Forgotten != 0 {
		t.Errorf("%d readers were dropped, and these have stopped: %+v", all.Forgotten, all.Stopped)
	}
	value := strings.TrimSpace(s.cluster.Run("", "kv", "get", "secret/db", "--field", "password"))
	for i := range stops {
		s.await(s.path(fmt.Sprint(i), "db"), value)
	}
	status := s.cluster.Run("", "rotation", "why", "secret/db")
	if job.Instance == "" || !strings.Contains(status, job.Instance) || strings.Count(status, "last seen") != 1 || strings.Contains(status, "unknown readers") {
		t.Fatalf("the rotation does not wait for exactly %+v:\n%s", job, status)
	}
	if testsize.Short() { // the leader checks the readers once a minute
		return
	}
	c, err := client.New(config)
	s.must(err)
	defer c.Close()
	s.must(c.NewInstance(job.Instance, "").Confirm(t.Context(), map[string]client.Use{"secret/data/db": {Version: 2}}))
	testwait.Within(t, 3*time.Minute, func() error {
		if status := s.cluster.Run("", "rotation", "why", "secret/db"); strings.Contains(status, "Previous value until") {
			return fmt.Errorf("the rotation still waits:\n%s", status)
		}
		return nil
	})
}
