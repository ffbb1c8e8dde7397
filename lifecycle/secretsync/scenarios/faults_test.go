package scenarios_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// holdOnce delays the first matching request. The channel gets a function that lets it arrive.
func holdOnce(t *testing.T, store *destinationtest.Store, matches func(*http.Request) bool) <-chan func() {
	held, taken := make(chan func(), 1), new(atomic.Bool)
	store.Intercept(t, func(_ http.ResponseWriter, r *http.Request, forward func()) {
		if matches(r) && !taken.Swap(true) {
			released, arrived := make(chan struct{}), make(chan struct{})
			defer close(arrived)
			held <- func() { close(released); <-arrived }
			select {
			case <-released:
			case <-t.Context().Done():
			}
		}
		forward()
	})
	return held
}

func is(methodOrAction string) func(*http.Request) bool {
	return func(r *http.Request) bool {
		return r.Method == methodOrAction || r.Header.Get("X-Amz-Target") == "secretsmanager."+methodOrAction
	}
}

// awaitUnsettled waits until the only copy is delivered, while an earlier change can still arrive.
func (f *fixture) awaitUnsettled() {
	f.Helper()
	testwait.Eventually(f, func() error {
		if all := f.copies("out"); len(all) != 1 || !strings.Contains(all[0].Detail, "interrupted") {
			return fmt.Errorf("the copies are %v", all)
		}
		return nil
	})
}

// A former leader's write arrives after that of its successor.
func TestLateWriteLeavesNoOlderCopy(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ store, request, meanwhile string }{
		{"aws", "PutSecretValue", "3"}, {"aws", "UpdateSecretVersionStage", "3"}, {"infisical", http.MethodPatch, "2"},
	} {
		t.Run(c.request, func(t *testing.T) {
			t.Parallel()
			store := destinationtest.StandIns[c.store](t)
			held := holdOnce(t, store, is(c.request))
			f := setUpReliable(t, store)
			f.put("a", "1")
			f.add(f.settings())
			f.await("current current:1")
			f.put("a", "2")
			arrive := <-held
			f.put("a", "3")
			f.failOver()
			f.awaitUnsettled()
			arrive()
			f.expect("a", c.meanwhile)
			f.later(time.Minute)
			f.await("current current:1")
			f.expect("a", "3")
		})
	}
}

func TestLateCreationLeavesNoUnknownCopy(t *testing.T) {
	t.Parallel()
	store := destinationtest.AWS(t)
	held := holdOnce(t, store, is("CreateSecret"))
	f := setUpReliable(t, store)
	f.put("a", "1")
	f.add(f.settings())
	arrive := <-held
	f.JSON(engine.Delete, "secret/metadata/app/a", "")
	f.JSON(engine.Write, "sys/sync/out/check", "")
	f.await("syncing pending:1")
	arrive()
	f.expect("a", "1")
	f.later(time.Minute)
	f.await("current")
	f.expect("a", "")
}

func TestFailingDestinationIsPacedAndDelaysNoOther(t *testing.T) {
	t.Parallel()
	var attempts, status atomic.Int64
	store, healthy, canary := destinationtest.AWS(t), destinationtest.AWS(t), rand.Text()
	status.Store(http.StatusForbidden)
	healthy.Reliable()
	healthy.Intercept(t, func(_ http.ResponseWriter, _ *http.Request, forward func()) { forward() })
	store.Intercept(t, func(w http.ResponseWriter, _ *http.Request, forward func()) {
		if attempts.Add(1); status.Load() == http.StatusOK {
			forward()
			return
		}
		http.Error(w, `{"message": "an echo of `+canary+`"}`, int(status.Load()))
	})
	coretest.InVirtualTime(t, func(t *testing.T) {
		f := setUpReliable(t, store)
		for i := range 40 {
			f.put(strconv.Itoa(i), canary)
		}
		other := f.settings()
		other.Destination = healthy.Settings
		f.add(f.settings())
		f.Must(engine.Write, "sys/sync/other", other)
		if <-time.After(time.Second); healthy.Writes() != 40 {
			t.Errorf("the healthy store has %d copies", healthy.Writes())
		}
		if <-time.After(65 * time.Second); attempts.Load() > 30 || !strings.Contains(fmt.Sprint(f.node.alarm.Load()), "not current") {
			t.Errorf("%d attempts, with the alarm %v", attempts.Load(), f.node.alarm.Load())
		}
		if all := fmt.Sprint(f.copies("out")); strings.Contains(all, canary) || !strings.Contains(all, copies.Failed) {
			t.Errorf("the copies are %s", all)
		}
		status.Store(http.StatusOK)
		f.await("current current:40")
		if <-time.After(time.Second); f.node.alarm.Load() != "" {
			t.Error("the alarm remains")
		}
	})
}

// Secrets that the store denies were ahead of all others in every sweep, check and retry.
func TestDeniedSecretsDelayNoOthers(t *testing.T) {
	t.Parallel()
	var failOnce atomic.Bool
	store, denied := destinationtest.AWS(t), strings.Repeat("d", 200)
	store.Intercept(t, func(w http.ResponseWriter, r *http.Request, forward func()) {
		switch {
		case is("DescribeSecret")(r) && r.ContentLength > int64(len(denied)):
			http.Error(w, `{"__type": "AccessDeniedException"}`, http.StatusBadRequest)
		case failOnce.Swap(false):
			w.WriteHeader(http.StatusBadGateway)
		default:
			forward()
		}
	})
	coretest.InVirtualTime(t, func(t *testing.T) {
		f := setUpReliable(t, store)
		for i := range 30 {
			f.put(denied+strconv.Itoa(i), "x")
		}
		f.put("z", "1")
		f.add(f.settings())
		<-time.After(8 * time.Minute)
		failOnce.Store(true)
		f.put("z", "2")
		<-time.After(time.Minute)
		f.expect("z", "2")

		store.Set("z", "hotfix")
		f.later(time.Hour)
		if <-time.After(time.Minute); f.status().Copies[copies.Drifted] != 1 {
			t.Errorf("the drift is not reported: %v", f.status())
		}
	})
}

// One throttled request failed a copy, and with it sync show --wait.
func TestTransientErrorKeepsACopyPending(t *testing.T) {
	t.Parallel()
	store := destinationtest.AWS(t)
	store.Intercept(t, func(w http.ResponseWriter, _ *http.Request, _ func()) {
		http.Error(w, `{"__type": "ThrottlingException"}`, http.StatusBadRequest)
	})
	coretest.InVirtualTime(t, func(t *testing.T) {
		f := setUpReliable(t, store)
		f.put("a", "1")
		f.add(f.settings())
		if <-time.After(40 * time.Second); f.status().State != "syncing" {
			t.Errorf("after the first failures: %v", f.status())
		}
		if <-time.After(4 * time.Minute); f.status().Copies[copies.Failed] != 1 {
			t.Errorf("after many failures: %v", f.status())
		}
	})
}
