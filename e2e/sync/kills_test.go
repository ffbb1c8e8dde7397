//go:build accept && linux

// Package sync tests syncs on real processes, against moto, and the stand-in for AWS Secrets
// Manager with AWS's SDK.
package sync

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// counters are secrets whose values only increase.
type counters struct {
	*testing.T
	cluster *harness.Cluster
	kv      *client.KV
	store   *destinationtest.Store
	last    int
}

func startCounters(t *testing.T, store *destinationtest.Store) *counters {
	c := &counters{T: t, cluster: harness.Start(t, harness.Options{}), store: store}
	c.kv = c.cluster.Client().KV("secret")
	c.cluster.Run("", "mount", "labels", "secret", "--env", "prod")
	d := store.Settings
	c.cluster.Run(d.Secret, "sync", "add", "aws", "--path", "secret", "--env", "prod", "--yes",
		"--store", "aws", "--region", d.Region, "--url", d.Url, "--allow-loopback", "--client-id", d.ClientId, "--secret-file", "-")
	return c
}

func (c *counters) raise(names ...string) {
	c.last++
	for _, name := range names {
		testwait.Eventually(c, func() error {
			_, err := c.kv.Put(c.Context(), name, client.Object(map[string]string{"value": strconv.Itoa(c.last)}))
			return err
		})
	}
}

func (c *counters) await(names ...string) {
	for _, name := range names {
		testwait.Eventually(c, func() error {
			if got, _ := c.store.Get(name); got != strconv.Itoa(c.last) {
				return fmt.Errorf("%s is %q, want %d", name, got, c.last)
			}
			return nil
		})
	}
}

// trap holds the next request for an action, and lets it arrive later.
type trap struct {
	action                    string
	caught, released, arrived chan struct{}
}

// watch fails the test if a request lowers a copy, and returns where to set a trap.
func watch(t *testing.T, store *destinationtest.Store, names []string) *atomic.Pointer[trap] {
	var mu sync.Mutex
	armed, highest := new(atomic.Pointer[trap]), map[string]int{}
	store.Intercept(t, func(_ http.ResponseWriter, r *http.Request, forward func()) {
		if x := armed.Load(); x != nil && strings.HasSuffix(r.Header.Get("X-Amz-Target"), x.action) && armed.CompareAndSwap(x, nil) {
			defer close(x.arrived)
			close(x.caught)
			select {
			case <-x.released:
			case <-t.Context().Done():
			}
		}
		mu.Lock()
		defer mu.Unlock()
		forward()
		for _, name := range names {
			text, _ := store.Get(name)
			n, _ := strconv.Atoi(text)
			if n < highest[name] {
				t.Errorf("%s went back from %d to %d", name, highest[name], n)
			}
			highest[name] = n
		}
	})
	return armed
}

// Each leader is killed during a request, which arrives after its successor has written a newer
// value.
func TestLeaderKills(t *testing.T) {
	t.Parallel()
	server, names := smtest.Start(t), []string{"a", "b", "c", "d", "e"}
	store, foreign := destinationtest.OfAWS(server), map[string]*sm.Secret{}
	describe := func(name string) (secret *sm.Secret) {
		testwait.Eventually(t, func() (err error) {
			secret, err = server.Client().Describe(t.Context(), name)
			return err
		})
		return secret
	}
	for i := range 100 {
		name := fmt.Sprint("foreign-", i)
		store.Set(name, "theirs")
		foreign[name] = describe(name)
	}
	armed := watch(t, store, names)
	c := startCounters(t, store)
	c.raise(append(names, "foreign-1")...)
	c.await(names...)
	actions := []string{"UpdateSecretVersionStage", "PutSecretValue", "DescribeSecret"}
	for round := range testsize.Rounds(20, 1) {
		x := &trap{actions[round%len(actions)], make(chan struct{}), make(chan struct{}), make(chan struct{})}
		server.Repeat()
		armed.Store(x)
		c.raise(names...)
		<-x.caught
		leader := c.cluster.Leader()
		leader.Kill()
		c.raise(names...)
		c.await(names...)
		close(x.released)
		<-x.arrived
		leader.Start()
		leader.AwaitReady()
	}
	c.await(names...)
	for name, before := range foreign {
		if after := describe(name); !reflect.DeepEqual(before, after) {
			t.Errorf("%s has changed: %v", name, after)
		}
	}
}

func TestDeliveryTime(t *testing.T) {
	testsize.Bench(t)
	store := destinationtest.AWS(t)
	store.Reliable()
	c := startCounters(t, store)
	var times []time.Duration
	for range 50 {
		began := time.Now()
		c.raise("a")
		c.await("a")
		times = append(times, time.Since(began).Round(time.Millisecond))
	}
	slices.Sort(times)
	harness.Figure(t, "50 writes to three nodes, each timed until a loopback stand-in for AWS returns it", "2 s", "median %v, maximum %v", times[25], times[49])
}
