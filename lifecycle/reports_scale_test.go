//go:build unix

package lifecycle_test

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// reportCosts returns the median CPU time of a leaver's report and a leak report. Each unit of size
// has 20 people, 200 secrets with three versions, and 200 reads.
func reportCosts(t *testing.T, size int) (leaver, leak time.Duration) {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	s := service{scenario.New(t, staff).Unseal()}
	s.Write("sys/auth/staff", `{"type": "staff"}`)
	s.Write("sys/teams/web", `{}`)
	s.Write("sys/services/web/orders", `{}`)
	s.store(dev, "KEY", exampleKey(1))
	secret := func(n int) string { return fmt.Sprint("secret/data/web/orders/dev/s", n) }
	for n := range 3 * 200 * size {
		s.Write(secret(n/3), `{"data": {"password": %q}}`, exampleKey(n+1))
	}
	for n := range 20 * size {
		s.Write("sys/teams/web/add", `{"member": "staff:p%d", "role": "viewer", "environments": "dev,staging,prod"}`, n)
		token, _ := s.By("").Login("staff", fmt.Sprintf(`{"name": "p%d"}`, n))
		for i := range 10 {
			s.By(token).Op(engine.Read, secret(10*n+i), "")
		}
	}
	median := func(report func()) time.Duration {
		var all []time.Duration
		for range 9 {
			before := cpuTimeOfProcess(t)
			report()
			all = append(all, cpuTimeOfProcess(t)-before)
		}
		return slices.Sorted(slices.Values(all))[len(all)/2]
	}
	leaver = median(func() { s.expect(s.Write("sys/access/offboard", `{"person": "staff:p0", "dry_run": true}`), "dev/s9") })
	leak = median(func() { s.expect(s.Write(dev+"/leaked", `{"names": "KEY", "dry_run": true}`), "writer") })
	return leaver, leak
}

func cpuTimeOfProcess(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestCostOfReports(t *testing.T) {
	testsize.Bench(t)
	var leaver, leak [2]time.Duration
	for i, size := range []int{1, 10} {
		t.Run(fmt.Sprint("size ", size), func(t *testing.T) { leaver[i], leak[i] = reportCosts(t, size) })
	}
	t.Logf("with ten times the people, secrets and reads, a leaver's report costs %.1f times as much %v, and a leak report %.1f times %v; the target is 12",
		float64(leaver[1])/float64(leaver[0]), leaver, float64(leak[1])/float64(leak[0]), leak)
}
