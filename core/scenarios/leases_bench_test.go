package scenarios_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// What a node without Raft does for each of many leases that end at once.
func BenchmarkLeasesEnd(b *testing.B) {
	const n = 10_000
	for b.Loop() {
		b.StopTimer()
		t := &scenario.Bank{Accounts: map[string]string{}}
		s := scenario.New(b, t.Engine()).Unseal()
		s.Op("write", "sys/mounts/bank", `{"type": "bank"}`)
		if _, err := s.IssueLease("bank/creds/app"); err != nil {
			b.Fatal(fault.Detail(err))
		}
		v, _ := state.From(s.Node.FSM.State())
		for at := range v.Scan("core/leases/", "") {
			for i := 0; i < n; {
				tx := v.Begin(true)
				r, err := state.Read(tx, at, new(peerv1.LeaseRecord))
				if err != nil {
					b.Fatal(err)
				}
				x := v.Index(at)
				for range state.Piece {
					i++
					r.Id = fmt.Sprintf("%024d", i)
					r.End.Subject, r.End.Data = r.Id, []byte(r.Id)
					path := at[:len(at)-24] + r.Id
					if err := state.Write(tx, path, r, x.Expires); err != nil {
						b.Fatal(err)
					}
					written, _, _ := tx.Get(path)
					written.Index.Owner = x.Owner
				}
				if _, err := s.Node.Propose(b.Context(), tx.Txn()); err != nil {
					b.Fatal(err)
				}
			}
		}
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		b.StartTimer()
		stop := s.RunJobs()
		testwait.Eventually(b, func() error {
			return errors.Join(s.HasBelow("core/leases/", 0), s.HasBelow("core/intents/", 0))
		})
		stop()
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N)/n, "µs/lease")
}
