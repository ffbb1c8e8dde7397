package scenarios_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// lending makes the namespaces team and team/api, with n accounts each, and returns the shares of
// team.
func lending(t *testing.T, n int) (s *scenario.Stage, b *scenario.Bank, shares []string) {
	s, b = scenario.NewWithBank(t)
	team := s.NewNamespace("team")
	shares = s.NamespaceShares("team")
	for _, in := range []*scenario.Stage{team, team.NewNamespace("api")} {
		in.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
		for range n {
			if _, err := in.IssueLease("bank/creds/app"); err != nil {
				t.Fatal(fault.Detail(err))
			}
		}
	}
	return s, b, shares
}

// ends calls for the end of team, by deleting or sealing it.
func ends(s *scenario.Stage, deletes bool, in *conclavev1.EndNamespaceRequest) (end *conclavev1.NamespaceEnd, over bool, err error) {
	if deletes {
		out, err := s.Do(s.Request(engine.Delete, "sys/namespaces/team", in))
		if err != nil {
			return nil, false, err
		}
		r := out.(*conclavev1.DestructionReceipt)
		return r.Ending, len(r.Statement) > 0, nil
	}
	out, err := s.Do(s.Request(engine.Write, "sys/namespaces-seal/team", in))
	if err != nil {
		return nil, false, err
	}
	n := out.(*conclavev1.Namespace)
	return n.Ending, n.Sealed, nil
}

// A namespace with leases could not be deleted, and sealing one left its accounts at their targets
// with nobody to take them back. Now its callers are shut out at once, and its keys go when the
// last account is gone, whoever leads then.
func TestNamespaceEndsAfterItsLeases(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		for _, deletes := range []bool{false, true} {
			s, b, shares := lending(t, 30)
			team, api := s.In("team"), s.In("team/api")
			b.Before = func(string) error { return fault.New(fault.Unavailable, "the bank is closed") }
			first, over, err := ends(s, deletes, new(conclavev1.EndNamespaceRequest))
			if err != nil || over || first.GetLeft() != 60 {
				t.Fatalf("the first call: %v, %t, %v", first, over, err)
			}
			kind := map[bool]fault.Kind{false: fault.Sealed, true: fault.Precondition}[deletes]
			team.ExpectReadError(kind)
			api.ExpectReadError(kind)
			stop := s.RunJobs()
			testwait.Eventually(t, func() error { // the leader has begun with the accounts
				return errors.Join(below(s, "team", "core/intents/", false), b.Has(60))
			})
			stop()
			if _, err := s.Node.Propose(t.Context(), fsm.BeginTerm(7)); err != nil { // another one leads
				t.Fatal(err)
			}
			if again, over, err := ends(s, deletes, &conclavev1.EndNamespaceRequest{Id: first.NamespaceId}); err != nil || over || again.GetState() != first.State {
				t.Errorf("the call again: %v, %t, %v", again, over, err)
			}
			if _, _, err := ends(s, deletes, &conclavev1.EndNamespaceRequest{Id: "other"}); !fault.Is(err, fault.NotFound) {
				t.Errorf("another namespace of this name: %v", err)
			}
			b.Before = nil
			s.Node.Clock = s.Node.Clock.Add(time.Minute)
			stop = s.RunJobs()
			testwait.Eventually(t, func() error {
				n, err := s.As("", engine.Read, "sys/namespaces/team", "")
				if over := fault.Is(err, fault.NotFound) || n["sealed"] == true; !over {
					return fmt.Errorf("the namespace is there: %v, %w", n, err)
				}
				return b.Has(0)
			})
			stop()
			for _, id := range []string{"", first.NamespaceId} {
				if _, over, err := ends(s, deletes, &conclavev1.EndNamespaceRequest{Id: id}); err != nil || !over {
					t.Errorf("the answer after the end: %t, %v", over, err)
				}
			}
			if deletes {
				team.ExpectReadError(fault.NotFound)
				s.NewNamespace("team").ExpectValue("of team")
				if _, over, err := ends(s, true, &conclavev1.EndNamespaceRequest{Id: first.NamespaceId}); !fault.Is(err, fault.NotFound) || over {
					t.Errorf("the receipt of another namespace is there: %v", err)
				}
				continue
			}
			for _, share := range shares[:2] {
				if _, err := s.UnsealNamespace("team", share); err != nil {
					t.Fatal(err)
				}
			}
			team.ExpectValue("of team")
			if _, err := team.IssueLease("bank/creds/app"); err != nil {
				t.Error(fault.Detail(err))
			}
		}
	})
}

// below reports an error unless a namespace has records below a prefix, or none if it is to be
// empty.
func below(s *scenario.Stage, namespace, prefix string, empty bool) error {
	v, _ := state.From(s.Node.FSM.State())
	at, err := state.Within(v, namespace)
	if err != nil {
		return err
	}
	in := at.Views[len(at.Views)-1]
	if n := in.Count(prefix); n == 0 != empty {
		return fmt.Errorf("%s has %d records below %s", namespace, n, prefix)
	}
	return nil
}

// The accounts of a namespace that was sealed by force would be forgotten with the one above it.
func TestNamespaceKeepsWhatIsOutOfReach(t *testing.T) {
	t.Parallel()
	s, b, _ := lending(t, 1)
	team := s.In("team")
	team.NamespaceShares("api")
	if n := team.Op(engine.Write, "sys/namespaces-seal/api", `{"force": true}`); n["sealed"] != true {
		t.Fatalf("by force: %v", n)
	}
	if _, _, err := ends(s, true, new(conclavev1.EndNamespaceRequest)); !fault.Is(err, fault.Precondition) {
		t.Errorf("it goes while an account in it is open: %v", err)
	}
	if _, over, err := ends(s, true, &conclavev1.EndNamespaceRequest{Force: true}); err != nil || !over {
		t.Errorf("by force: %t, %v", over, err)
	}
	if err := b.Has(2); err != nil {
		t.Error(err)
	}
}

// By force the keys go at once, and the answer lists the accounts that remain. The leases of a
// sealed namespace end when it is open again, and nobody renews them before.
func TestNamespaceEndsByForce(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		for _, deletes := range []bool{false, true} {
			s, b, shares := lending(t, 2)
			lease, err := s.In("team").IssueLease("bank/creds/app")
			if err != nil {
				t.Fatal(fault.Detail(err))
			}
			b.Before = func(string) error { return errors.New("gone") }
			if _, over, err := ends(s, deletes, new(conclavev1.EndNamespaceRequest)); err != nil || over {
				t.Fatal(over, err)
			}
			end, over, err := ends(s, deletes, &conclavev1.EndNamespaceRequest{Force: true})
			if err != nil || !over || end.GetLeft() != 5 || len(end.Accounts) != 5 {
				t.Fatalf("by force: %v, %t, %v", end, over, err)
			}
			for _, a := range end.Accounts {
				inNamespace := a.Namespace == "" || a.Namespace == "api"
				if a.Mount != "bank" || b.Accounts[a.Subject] == "" || !inNamespace {
					t.Errorf("the account %v is not there", a)
				}
			}
			if deletes {
				continue
			}
			if _, _, err := ends(s, true, new(conclavev1.EndNamespaceRequest)); !fault.Is(err, fault.Precondition) {
				t.Errorf("a sealed namespace goes while its accounts are open: %v", err)
			}
			for _, share := range shares[:2] {
				if _, err := s.UnsealNamespace("team", share); err != nil {
					t.Fatal(err)
				}
			}
			team := s.In("team")
			team.ExpectValue("of team")
			if _, err := team.As("", engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, lease.Id)); !fault.Is(err, fault.NotFound) {
				t.Errorf("a lease from before is renewed: %v", err)
			}
			b.Before = nil
			if _, err := team.IssueLease("bank/creds/new"); err != nil {
				t.Fatal(fault.Detail(err))
			}
			stop := s.RunJobs()
			testwait.Eventually(t, func() error { return errors.Join(b.Has(1), below(s, "team", "core/revoked-leases/", true)) })
			stop()
		}
	})
}
