package scenario

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// SyncStore is a stand-in for AWS that can be down. Start it outside of virtual time.
type SyncStore struct {
	*destinationtest.Store
	Down atomic.Bool
}

// StartSyncStore starts a store that stops with the test.
func StartSyncStore(t *testing.T) *SyncStore {
	s := &SyncStore{Store: destinationtest.AWS(t)}
	s.Intercept(t, func(w http.ResponseWriter, _ *http.Request, forward func()) {
		if s.Down.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		forward()
	})
	return s
}

// AddSync copies the passwords of secret/ci.
func (s *Stage) AddSync(name string, to *SyncStore) {
	s.Helper()
	s.Must(engine.Write, "sys/sync/"+name, &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", Prefix: name + "/", Field: "password", Destination: to.Settings})
}

// Password returns the stored value of a copy.
func (s *SyncStore) Password(sync string) string {
	value, _ := s.Get(sync + "/prod")
	return value
}

// RunJobsFor moves the clock, and runs the jobs until they rest. It needs virtual time.
func (s *Stage) RunJobsFor(d time.Duration) {
	s.Advance(d)
	defer s.RunJobs("sync", "rotation-steps", "breakglass")()
	<-time.After(10 * time.Second)
	synctest.Wait()
}

// SettleCopies runs the jobs until the syncs have retried their failed requests, and verified the
// changes whose responses were lost.
func (s *Stage) SettleCopies() {
	s.RunJobsFor(0)
	s.RunJobsFor(0)
	s.RunJobsFor(31 * time.Second)
}
