//go:build accept && linux

package speed

import (
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// issuingTLS mounts the PKI engine with P-256 keys, and returns a system whose token can use it.
func issuingTLS(s system, root string) (_ *system, issue request) {
	s.token = root
	s.must("POST", "sys/mounts/pki", `{"type": "pki"}`)
	s.must("POST", "pki/root/generate/internal", `{"common_name": "Root", "key_type": "ec"}`)
	s.must("POST", "pki/roles/stored", `{"allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "2h"}`)
	s.must("PUT", "sys/policies/acl/pki", `{"policy": %q}`, `path "pki/*" { capabilities = ["read", "update"] }`)
	s.token = s.must("POST", "auth/token/create", `{"policies": ["app", "pki"], "ttl": "2h"}`).Auth.ClientToken
	return &s, request{"POST", "pki/issue/stored", []byte(`{"common_name":"a.example.com"}`)}
}

// pkiData has the response fields of issue and tidy-status that the measurement uses.
type pkiData struct {
	Serial string `json:"serial_number"`
	Stored int    `json:"current_cert_store_count"`
}

func (s *system) pki(x request, worker int) (pkiData, error) {
	var out struct{ Data pkiData }
	text, err := s.send(s.t.Context(), x, worker)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	return out.Data, err
}

// inParallel calls do for 0 to n-1 with all clients, and returns how long that took.
func inParallel(t *testing.T, n int, do func(i int) error) time.Duration {
	var group sync.WaitGroup
	var next atomic.Int64
	start := time.Now()
	for range mostClients {
		group.Go(func() {
			for i := int(next.Add(1) - 1); i < n && !t.Failed(); i = int(next.Add(1) - 1) {
				if err := do(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if group.Wait(); t.Failed() {
		t.FailNow()
	}
	return time.Since(start)
}

func TestManyRevocations(t *testing.T) {
	testsize.Bench(t)
	const many, sample = 100_000, 300
	c := startCluster(t, harness.Options{})
	s, stored := issuingTLS(*conclave(t, c, c.Leader()), c.RootToken)
	serials := make([]string, many+2*sample)
	issuing := inParallel(t, len(serials), func(i int) error {
		d, err := s.pki(stored, i)
		serials[i] = d.Serial
		return err
	})
	revoke := func(serial string) error {
		_, err := s.pki(request{"POST", "pki/revoke", fmt.Appendf(nil, `{"serial_number":%q,"reason":"superseded"}`, serial)}, 0)
		return err
	}
	timed := func(do func() error) time.Duration {
		start := time.Now()
		if err := do(); err != nil {
			t.Error(err)
		}
		return time.Since(start)
	}
	medianRevocation := func(serials []string) time.Duration {
		var times []time.Duration
		for _, serial := range serials {
			times = append(times, timed(func() error { return revoke(serial) }))
		}
		return load.Median(times)
	}
	reads := func() time.Duration { return inTurns(t, 3, 2*time.Second, s.way(s.read, 4))[0].P99 }

	first, quiet := medianRevocation(serials[:sample]), reads()
	inParallel(t, many, func(i int) error { return revoke(serials[sample+i]) })
	last := medianRevocation(serials[many+sample : many+sample+sample/2])

	// Twice a second, a revocation makes the next request build the CRL again.
	var builds []time.Duration
	var size int
	done, pace := make(chan struct{}), time.NewTicker(500*time.Millisecond)
	defer pace.Stop()
	var builder sync.WaitGroup
	builder.Go(func() {
		for _, serial := range serials[many+sample+sample/2:] {
			select {
			case <-done:
				return
			case <-pace.C:
			}
			timed(func() error { return revoke(serial) })
			builds = append(builds, timed(func() error {
				crl, err := s.send(t.Context(), request{"GET", "pki/crl", nil}, 0)
				size = len(crl)
				return err
			}))
		}
	})
	busy := reads()
	close(done)
	builder.Wait()

	s.must("POST", "pki/config/auto-tidy", `{"safety_buffer": "1s"}`)
	end := time.Now().Add(issuing*3/2 + 10*time.Second).Truncate(time.Second)
	stored.body = fmt.Appendf(nil, `{"common_name":"a.example.com","not_after":%q}`, end.Format(time.RFC3339))
	inParallel(t, many, func(i int) error {
		_, err := s.pki(stored, i)
		return err
	})
	<-time.After(time.Until(end))
	testwait.Within(t, 10*time.Minute, func() error {
		d, err := s.pki(request{"GET", "pki/tidy-status", nil}, 0)
		if err == nil && d.Stored > len(serials)+1 {
			err = fmt.Errorf("%d certificates are stored", d.Stored)
		}
		return err
	})
	harness.Figure(t, "three nodes; median latency of single revocations; the CRL is rebuilt twice a second while 4 clients read KV; 100,000 more certificates expire in the same second",
		"a revocation <= 2 x the first, the CRL <= 1 s, p99 <= 2 x, removal <= 2 min",
		"with 100,000 revoked: a revocation %s (the first %s), a new CRL of %.1f MB in %s, p99 of reads %s (before %s); expired certificates are gone after %.0f s",
		milliseconds(last), milliseconds(first), float64(size)/1e6, milliseconds(load.Median(builds)), milliseconds(busy), milliseconds(quiet), time.Since(end).Seconds())
}
