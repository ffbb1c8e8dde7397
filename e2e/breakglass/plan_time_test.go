//go:build accept && linux

package breakglass

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// putUnique stores a password that no other secret has. A plan would list the others as copies.
func (s *site) putUnique(path string) error {
	_, err := s.operator.KV("").SetGenerated(s.Context(), path, fields{"password": rand.Text()}, client.SetClass("password"))
	return err
}

// fillTeam adds certificates NAME-*, their tokens with leases, and the secrets that they can read.
func (s *site) fillTeam(name string, n sizes) {
	s.call("write", "sys/policies/acl/"+name, fields{"policy": fmt.Sprintf(`
		path "secret/data/%s/*"  { capabilities = ["read"] }
		path "ssh/creds/otp"     { capabilities = ["update"] }
		path "auth/token/create" { capabilities = ["update"] }`, name)})
	var makers []*client.Client
	for i := range n.certificates {
		as, _ := s.certify(fmt.Sprint(name, "-", i), name)
		makers = append(makers, s.connect(as))
	}
	anybody := s.connect(client.Config{})
	s.each(n.tokens, func(i int) error {
		made, err := makers[i%len(makers)].Auth().CreateToken(s.Context(), new(conclavev1.CreateTokenRequest))
		if err == nil && i < n.leases {
			_, err = anybody.Call(bearing(s.Context(), made.Token), "write", "ssh/creds/otp", fields{"ip": "127.0.0.1"})
		}
		return err
	})
	s.each(n.secrets, func(i int) error { return s.putUnique(fmt.Sprint(name, "/", i)) })
}

// fillUnrelated adds tokens, certificates, leases and secrets, by the thousand.
func (s *site) fillUnrelated(from, to int) {
	_, serial := s.certify(fmt.Sprint("web", from), "default")
	accessor := s.call("write", "auth/token/create", fields{"policies": "default"})["accessor"]
	for i := from; i < to; i += 1000 {
		s.call("write", "sys/bulk/copies/certificates/"+serial, nil)
		s.call("write", fmt.Sprint("sys/bulk/copies/tokens/", accessor), nil)
		s.call("write", "sys/bulk", fields{"mount": "ssh", "first": i, "count": 1000, "expires": time.Now().Add(time.Hour).Unix()})
	}
	s.each(to-from, func(i int) error { return s.putUnique(fmt.Sprintf("web/%d/%d", (from+i)/100, from+i)) })
}

// restart gives the node another build, and lets it index its secrets.
func (s *site) restart(b harness.Build) {
	node := s.Nodes[0]
	node.Stop()
	node.Use(b)
	node.Start()
	s.Unseal()
	s.AwaitReady()
	s.call("read", "sys/search", fields{"query": "path:secret/none"})
}

// secondsOfPlan returns the median of three plans. It first lets the node finish the jobs that
// follow an unseal or many writes.
func (s *site) secondsOfPlan(selector string, targets int) float64 {
	load.AwaitRest(s.T, []int{s.Nodes[0].PID()}, 2*time.Second)
	var all []float64
	for range 3 {
		began := time.Now()
		plan, err := s.orders.Plan(s.Context(), &conclavev1.PlanRequest{Selector: []string{selector}})
		all = append(all, time.Since(began).Seconds())
		if s.ok(err); order.Count(plan.Counts) != targets {
			s.Fatalf("the plan of %s has %s, want %d targets", selector, counted(plan.Counts), targets)
		}
	}
	return load.Median(all)
}

func TestTimeOfAPlan(t *testing.T) {
	testsize.Bench(t)
	const unrelated, method = 100_000, "one node with 100,000 unrelated tokens, certificates, leases and secrets each; medians of three plans"
	s := newSite(t, harness.Options{Nodes: 1, Build: faults}).withApprovers()
	s.call("write", "sys/rotation/policies/all", fields{"path": "secret/*", "max_age": "90d", "rotator": "generate"})
	s.call("write", "sys/mounts/ssh", fields{"type": "ssh"})
	s.call("write", "ssh/roles/otp", fields{"key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8"})
	s.fillTeam("small", sizes{tokens: 50, leases: 24, certificates: 1, secrets: 25})
	s.each(100, func(i int) error { return s.putUnique(fmt.Sprint("leaked/", i)) })
	small := func() [2]float64 {
		return [2]float64{s.secondsOfPlan("certificate=small-*", 100), s.secondsOfPlan("path=secret/leaked", 100)}
	}
	s.fillUnrelated(0, unrelated/10)
	few := small()
	s.fillUnrelated(unrelated/10, unrelated)
	many := small()
	harness.Figure(t, method+", against a tenth of them", "at most 2",
		"a plan of 100 targets: %.1f times as long for a caller (%.2f s against %.2f s), and %.1f times for a path (%.2f s against %.2f s)",
		many[0]/few[0], many[0], few[0], many[1]/few[1], many[1], few[1])

	s.fillTeam("ci", sizes{tokens: 10_000, leases: 5_000, certificates: 50, secrets: 1_000})
	var seconds [2]float64
	for range 2 {
		for i, build := range []harness.Build{{}, {Commit: harness.NewestRelease}} {
			s.restart(build)
			seconds[i] += s.secondsOfPlan("certificate=ci-*", 16_050) / 2
		}
	}
	harness.Figure(t, method+", in two turns with the newest release on the same data", "at most 0.25",
		"a plan of 16,050 targets: %.2f of the time (%.2f s against %.2f s)", seconds[0]/seconds[1], seconds[0], seconds[1])
}
