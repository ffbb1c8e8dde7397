//go:build accept && linux

// Package core tests changes outside the cluster against real processes and a faulty target.
package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type account struct{ Name, Password string }

// bankers is a cluster whose engine opens accounts in a ledger.
type bankers struct {
	*harness.Cluster
	*ledger
	testing.TB
	client *client.Client
}

func newBankers(t *testing.T) *bankers {
	b := &bankers{harness.Start(t, harness.Options{Build: harness.Build{Instrumented: true}}), newLedger(t), t, nil}
	b.client = b.Client()
	b.must("write", "sys/mounts/ledger", `{"type": "ledger"}`)
	b.must("write", "ledger/config", fmt.Sprintf(`{"url": %q}`, b.URL))
	return b
}

func (b *bankers) call(ctx context.Context, verb, path, input string) (*conclavev1.CallResponse, error) {
	return b.client.Generic().Call(ctx, &conclavev1.CallRequest{Verb: verb, Path: path, Input: []byte(input)})
}

func (b *bankers) must(verb, path, input string) *conclavev1.CallResponse {
	b.Helper()
	out, err := b.call(b.Context(), verb, path, input)
	if err != nil {
		b.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

// leases lists the ids of those on accounts.
func (b *bankers) leases() ([]string, error) {
	const path = "ledger/creds/app"
	out, err := b.call(b.Context(), "list", "sys/leases/lookup/"+path, "")
	if err != nil {
		return nil, err
	}
	var list struct{ Keys []string }
	err = json.Unmarshal(out.Output, &list)
	for i, key := range list.Keys {
		list.Keys[i] = path + "/" + key
	}
	return list.Keys, err
}

// given is an account that a caller has got.
type given struct {
	account
	lease string
	// revoked says that a revocation succeeded, and doubtful that one failed: it may have taken
	// effect or not.
	revoked, doubtful bool
}

// TestEffects lets leaders die, or sleep, before, in and after changes of a target that has faults
// of its own.
func TestEffects(t *testing.T) {
	t.Parallel()
	b := newBankers(t)
	faults, moments := []string{"", "answers late", "does it twice", "fails", "hangs"}, []string{"before", "after", "pause", ""}
	rounds, struck := testsize.Rounds(40, 3), 0
	var all []*given
	for i := range rounds {
		fault, moment, leader := faults[i%len(faults)], moments[i%len(moments)], b.Leader()
		strike, awake := b.strike(leader, moment, &struck)
		b.set(fault, strike)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		var err error
		switch last := len(all) - 1; {
		case i%3 == 1:
			_, err = b.call(ctx, "write", "ledger/rotate/boss", "")
		case i%3 == 2 && last >= 0 && !all[last].revoked:
			_, err = b.call(ctx, "write", "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, all[last].lease))
			all[last].revoked, all[last].doubtful = err == nil, err != nil
		default:
			var out *conclavev1.CallResponse
			if out, err = b.call(ctx, "read", "ledger/creds/app", ""); err == nil {
				g := &given{lease: out.Lease.Id}
				if err := json.Unmarshal(out.Output, &g.account); err != nil {
					t.Fatal(err)
				}
				all = append(all, g)
			}
		}
		cancel()
		t.Logf("round %d: the target %q, leader %s %q: %v", i, fault, leader.ID, moment, err)
		b.set("", nil)
		awake()
		if !leader.Running() {
			leader.Start()
		}
		leader.AwaitReady()
	}
	testwait.Within(t, time.Minute, func() error { return b.agree(all) })
	// So far an account too many could hide behind one that is missing.
	left, err := b.leases()
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range left {
		// A lease that was ending may be gone by now.
		if _, err := b.call(t.Context(), "write", "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, id)); err != nil && !errors.Is(err, client.ErrNotFound) {
			t.Fatal(err)
		}
	}
	testwait.Within(t, time.Minute, func() error { return b.agree(nil) })
	harness.Report(t, "the target has exactly what the state says", "%d changes while the target had faults, and %d leaders died or slept in them: the target has exactly what the state says",
		rounds, struck)
}

// strike returns what kills a leader, or lets it sleep, at a moment of the next change, and what
// waits until it is awake.
func (b *bankers) strike(leader *harness.Node, moment string, struck *int) (at func(string), awake func()) {
	var once sync.Once
	var asleep sync.WaitGroup
	return func(now string) {
			if now != moment && (moment != "pause" || now != "before") {
				return
			}
			once.Do(func() {
				*struck++
				if moment != "pause" {
					leader.Kill()
					return
				}
				leader.Pause()
				asleep.Go(func() {
					<-time.After(4 * time.Second)
					leader.Resume()
				})
			})
		}, func() {
			once.Do(func() {})
			asleep.Wait()
		}
}

// agree compares the ledger with the state, and with what callers were given.
func (b *bankers) agree(all []*given) error {
	leases, err := b.leases()
	if err != nil {
		return err
	}
	accounts := b.all()
	if out, err := b.call(b.Context(), "read", "ledger/static/boss", ""); err == nil {
		var boss account
		if err := json.Unmarshal(out.Output, &boss); err != nil {
			return err
		}
		if accounts["boss"] != boss.Password {
			return errors.New("the password of the standing account is another than that in the state")
		}
	}
	delete(accounts, "boss")
	if len(accounts) != len(leases) {
		return fmt.Errorf("%d accounts and %d leases", len(accounts), len(leases))
	}
	for _, g := range all {
		password, there := accounts[g.Name]
		if there != slices.Contains(leases, g.lease) || there && password != g.Password || !g.doubtful && there == g.revoked {
			return fmt.Errorf("an issued account exists: %v, its lease is listed: %v, it was revoked: %v", there, slices.Contains(leases, g.lease), g.revoked)
		}
	}
	return nil
}
