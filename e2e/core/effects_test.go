//go:build accept && linux

// Package core proves what holds for every part of core, against real processes. Each test stands
// behind a script of e2e/accept/core.
package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsize"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// trial is a build with a trial engine, a trial auth method and a trial domain: for each a folder
// and a line, besides its import.
func trial() harness.Build {
	const module = "\t\"github.com/conclave-secrets/conclave/"
	return harness.Build{Trial: filepath.Join(harness.Root(), "e2e/core/testdata/trial"), Lines: map[string]string{
		"server/node.go: import (":                   module + "engine/ledger\"\n" + module + "auth/badge\"",
		"server/node.go: kv1.Engine(),":              "\tledger.Engine(),",
		"server/node.go: userpass.Engine(),":         "\tbadge.Engine(),",
		"core/core.go: import (":                     module + "core/notices\"",
		"core/core.go: c.domains = []domain.Domain{": "\t\tnotices.New(c.host),",
	}}
}

type account struct{ Name, Password string }

// bankers is a cluster whose engine opens accounts in a ledger.
type bankers struct {
	*harness.Cluster
	*ledger
	testing.TB
	client *client.Client
}

func newBankers(t *testing.T, nodes int) *bankers {
	b := &bankers{harness.Start(t, harness.Options{Nodes: nodes, Build: trial()}), newLedger(t), t, nil}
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

// A trial engine with leases, a trial auth method and a trial domain with a job of the leader are
// each a folder and a line.
func TestTrials(t *testing.T) {
	b := newBankers(t, 1)
	out := b.must("read", "ledger/creds/app", "")
	if out.Lease.GetId() == "" || out.Lease.GetTtl() != 3600 || len(b.all()) != 1 {
		t.Errorf("an account has the lease %v, and there are %d", out.Lease, len(b.all()))
	}
	b.must("write", "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, out.Lease.GetId()))
	if n := len(b.all()); n != 0 {
		t.Errorf("%d accounts are left", n)
	}
	b.must("write", "sys/auth/badge", `{"type": "badge"}`)
	b.must("write", "auth/badge/badges/7", "")
	if login := b.must("write", "auth/badge/login/7", ""); !strings.Contains(string(login.Output), "cvs_") {
		t.Errorf("a badge gives no token: %s", login.Output)
	}
	testwait.Eventually(t, func() error {
		out, err := b.call(t.Context(), "read", "sys/notice", "")
		if err == nil && !strings.Contains(string(out.Output), "term") {
			err = fmt.Errorf("the notice is %s", out.Output)
		}
		return err
	})
	harness.Report(t, "a folder and a line each", "a trial engine with leases, an auth method and a domain with a leader's job work, each by a folder and a line")
}

// given is an account that a caller has got.
type given struct {
	account
	lease string
	ended bool
}

// TestEffects lets leaders die, or sleep, before, in and after changes of a target that has faults
// of its own.
func TestEffects(t *testing.T) {
	b := newBankers(t, 3)
	faults, moments := []string{"", "answers late", "does it twice", "fails", "hangs"}, []string{"before", "after", "pause", ""}
	rounds, struck := testsize.Rounds(120, 3), 0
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
		case i%3 == 2 && last >= 0 && !all[last].ended:
			all[last].ended = true // in the end, whatever the caller hears now
			_, err = b.call(ctx, "write", "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, all[last].lease))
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
		b.must("write", "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, id))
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
		if password, there := accounts[g.Name]; there == g.ended || there && password != g.Password {
			return fmt.Errorf("an account that was given is there: %v, its lease has ended: %v", there, g.ended)
		}
	}
	return nil
}
