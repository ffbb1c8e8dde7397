//go:build accept && linux

// Package rotation proves that a rotation by policy loses no value that a target has taken,
// whatever becomes of the nodes meanwhile.
package rotation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// target is a service with one password. It passes over requests that are late, as the docs ask of
// services.
type target struct {
	mu       sync.Mutex
	password string
	sequence uint64
	// refuses says that the next test fails.
	refuses bool
}

type value struct{ Password string }

func (s *target) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in struct {
		ID, Step         string
		Sequence         uint64
		Current, Pending value
	}
	if json.NewDecoder(r.Body).Decode(&in) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if in.Sequence < s.sequence {
		w.WriteHeader(http.StatusConflict)
		return
	}
	s.sequence = in.Sequence
	switch in.Step {
	case "set":
		s.password = in.Pending.Password
	case "undo":
		s.password = in.Current.Password
	case "test":
		if s.refuses || s.password != in.Pending.Password {
			w.WriteHeader(http.StatusConflict)
		}
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"id": in.ID, "pending": map[string]string{"password": in.Pending.Password}})
}

func (s *target) takes() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.password
}

type kept struct {
	*testing.T
	*harness.Cluster
	target *target
	api    harness.Caller
	order  string
}

func (k *kept) call(verb, path string, input any, output ...any) error {
	_, err := k.api.Within(20*time.Second).Try(k.T.Context(), verb, path, input, output...)
	return err
}

func (k *kept) must(verb, path string, input any) {
	k.Helper()
	testwait.Within(k.T, time.Minute, func() error { return k.call(verb, path, input) })
}

// at is the password at a stage of the secret, "" without one.
func (k *kept) at(stage string) (string, error) {
	var out struct{ Data value }
	err := k.call("read", "secret/data/key", map[string]string{"stage": stage}, &out)
	if errors.Is(err, client.ErrNotFound) {
		err = nil
	}
	return out.Data.Password, err
}

// known reports whether readers of the secret can find the password that the target takes.
func (k *kept) known() error {
	for range 3 { // between two reads a rotation can go on
		takes := k.target.takes()
		current, err := k.at("current")
		if err != nil || current == takes {
			return nil
		}
		if pending, err := k.at("pending"); err != nil || pending == takes || k.target.takes() != takes {
			return nil
		}
	}
	return errors.New("the target takes a password that is neither the current nor the pending one")
}

// store writes a password, and a policy for it alone.
func (k *kept) store(name string, p *conclavev1.RotationPolicy) {
	p.Name, p.Path, p.MaxAgeSeconds, p.GraceSeconds = name, "secret/"+name, 86400, 2
	if err := k.api.SDK.Rotation().WritePolicy(k.Context(), p); err != nil {
		k.Fatal(err)
	}
	k.must("write", "secret/metadata/"+name, map[string]string{"class": "password", "owner": "shop", "environment": "prod"})
	k.must("write", "secret/data/"+name, map[string]any{"data": map[string]string{"password": "first"}})
}

// await waits until no rotation of a secret is under way.
func (k *kept) await(name string) {
	testwait.Within(k.T, 2*time.Minute, func() error {
		why, err := k.api.SDK.Rotation().Why(k.Context(), "secret/"+name)
		if err == nil && why.State.Step != "" {
			err = fmt.Errorf("the rotation of %s is at step %s", name, why.State.Step)
		}
		return err
	})
}

func (k *kept) current(name string) (password string, version int) {
	var out struct {
		Data     value
		Metadata struct{ Version int }
	}
	testwait.Within(k.T, time.Minute, func() error { return k.call("read", "secret/data/"+name, nil, &out) })
	return out.Data.Password, out.Metadata.Version
}

// strike is what happens to the leader while a secret is rotated: "key" by the webhook, or
// "generated".
type strike struct{ secret, when, step, how string }

func (s strike) String() string {
	return fmt.Sprintf("%s of the leader %s step %s of %s", s.how, s.when, s.step, s.secret)
}

func (k *kept) round(s strike) {
	k.target.mu.Lock()
	k.target.refuses = s.step == "undo"
	k.target.mu.Unlock()
	leader := k.Leader()
	_, want := k.current(s.secret)
	if s.step != "undo" {
		want++
	}
	if err := os.WriteFile(k.order+".new", fmt.Appendf(nil, "%s %s %s", s.when, s.step, s.how), 0o600); err != nil {
		k.Fatal(err)
	}
	if err := os.Rename(k.order+".new", k.order); err != nil {
		k.Fatal(err)
	}
	k.must("write", "sys/rotation/rotate/secret/"+s.secret, map[string]bool{"compromised": false})
	testwait.Within(k.T, time.Minute, func() error {
		if _, err := os.Stat(k.order); err == nil {
			return fmt.Errorf("there was no %v", s)
		}
		return nil
	})
	if s.how == "pause" {
		testwait.Within(k.T, time.Minute, func() error {
			if k.Leader() == leader {
				return errors.New("a leader that sleeps leads")
			}
			return nil
		})
		leader.Resume()
	} else {
		<-leader.Ended()
		leader.Start()
	}
	leader.AwaitReady()
	k.await(s.secret)
	current, version := k.current(s.secret)
	if version != want {
		k.Errorf("%v: version %d is the current one, want %d", s, version, want)
	}
	if s.secret == "key" && current != k.target.takes() {
		k.Errorf("%v: the target does not take the current password", s)
	}
}

// TestKills lets leaders die, or sleep and wake up, at every step of a rotation.
func TestKills(t *testing.T) {
	t.Parallel()
	service := &target{password: "first"}
	server := httptest.NewServer(service)
	t.Cleanup(server.Close)
	order := filepath.Join(t.TempDir(), "strike")
	c := harness.Start(t, harness.Options{Profile: harness.Production, Build: harness.Build{Instrumented: true}, Env: []string{"CONCLAVE_STRIKE=" + order}})
	k := &kept{t, c, service, c.GRPC(), order}
	k.must("write", "sys/webhooks/keys", map[string]any{"url": server.URL, "allow_loopback": true})
	k.store("key", &conclavev1.RotationPolicy{Rotator: "webhook", Webhook: "keys"})
	k.store("generated", &conclavev1.RotationPolicy{Rotator: "generate"})

	var all []strike
	for i, at := range [][2]string{{"key", "create"}, {"key", "set"}, {"key", "test"}, {"key", "grace"}, {"key", "undo"}, {"generated", "create"}, {"generated", "grace"}} {
		for j, way := range [][2]string{{"before", "kill"}, {"after", "kill"}, {"before", "pause"}, {"after", "pause"}} {
			if !testsize.Short() || j == i%4 { // a short run has each step once
				all = append(all, strike{at[0], way[0], at[1], way[1]})
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var looks atomic.Int64
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for sleep.For(ctx, 50*time.Millisecond) {
			if err := k.known(); err != nil {
				t.Error(err)
				return
			}
			looks.Add(1)
		}
	})
	for _, s := range all {
		k.round(s)
	}
	cancel()
	watcher.Wait()
	harness.Report(t, "each rotation ends or is taken back, and readers always find the password that the target takes",
		"the leader died or slept at %d steps of the rotators webhook and generate; in %d looks the target took the current or the pending password", len(all), looks.Load())
}
