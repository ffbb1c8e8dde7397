package scenarios_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// All leases of an identity end at once, in the namespace of the call and those in it, however many
// there are. Those of others go on, and so do those that it gets later.
func TestRevokeByHolder(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		for _, n := range []int{2, 30} {
			b := &scenario.Bank{Accounts: map[string]string{}}
			s := scenario.New(t, b.Engine(), coretest.Directory("staff", true)).Unseal()
			s.Op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
			s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
			team := s.In("team")
			s.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
			team.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
			s.Policy("bank", `path "bank/*" { capabilities = ["read"] } path "team/bank/*" { capabilities = ["read"] }`)

			first, alice := s.Login("staff", `{"name": "alice"}`)
			second, _ := s.Login("staff", `{"name": "alice"}`)
			s.Op(engine.Write, "identity/entity/id/"+alice, `{"policies": ["bank"]}`)
			robot := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"bank"}})
			give := func(by *scenario.Stage, n int) {
				t.Helper()
				for range n {
					if _, err := by.IssueLease("bank/creds/app"); err != nil {
						t.Fatal(fault.Detail(err))
					}
				}
			}
			for _, token := range []string{first, second, robot.Token} {
				give(s.By(token), n)
				give(team.By(token), n)
			}
			give(s, 1)

			revoke := func(in *scenario.Stage, holder string, want int) {
				t.Helper()
				if got := in.Op(engine.Write, "sys/leases/revoke-holder/"+holder, `{"sync": false}`)["lease_count"]; got != float64(want) {
					t.Errorf("%s had %v leases, not %d", holder, got, want)
				}
			}
			revoke(team, "token/"+robot.Accessor, n)
			revoke(s, "entity/"+alice, 4*n)
			give(s.By(first), 1)
			s.AwaitSettled(b, n+2)
			serial := ca.Serial(s.Operator)
			if top := fmt.Sprint(s.Op(engine.Read, "sys/leases/top", "")["holders"]); !strings.Contains(top, serial) {
				t.Errorf("the serial number %s is not among %s", serial, top)
			}
			revoke(s, "certificate/"+serial, 1)
			revoke(s, "token/"+robot.Accessor, n)
			revoke(s, "token/none", 0)
			s.AwaitSettled(b, 1)
			retired(s)
			for _, holder := range []string{"", "alice", "role/x", "entity/"} {
				if _, err := s.As("", engine.Write, "sys/leases/revoke-holder/"+holder, ""); !fault.Is(err, fault.Invalid) && !fault.Is(err, fault.NotFound) {
					t.Errorf("%q: %v", holder, err)
				}
			}
			if _, err := s.As(first, engine.Write, "sys/leases/revoke-holder/entity/"+alice, ""); !fault.Is(err, fault.Denied) {
				t.Errorf("without sudo: %v", err)
			}
		}
	})
}

// A lease in a namespace read the records of the namespaces beside it, which took the longer the
// more there were. One that cannot be read shows that it does not any more.
func TestLeaseQuotaReadsNoSiblings(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	s.In("team").Must(engine.Write, "sys/namespaces/api", new(conclavev1.CreateNamespaceRequest))
	api := s.In("team/api")
	api.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.Op(engine.Write, "sys/quotas/lease-count/api", `{"path": "team/api/bank", "max_leases": 1}`)
	v, _ := state.From(s.Node.FSM.State())
	tx := v.Begin(true)
	tx.Put("core/namespaces/beside", &engine.Record{Value: []byte("damaged")})
	if verdict, err := s.Node.Propose(t.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		t.Fatal(verdict, err)
	}
	_, first := api.IssueLease("bank/creds/app")
	_, second := api.IssueLease("bank/creds/app")
	if first != nil || !fault.Is(second, fault.Exhausted) {
		t.Error(errors.Join(first, fmt.Errorf("the second lease of one: %w", second)))
	}
}
