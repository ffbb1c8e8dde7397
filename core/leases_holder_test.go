package core_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// All leases of an identity end at once, in the namespace of the call and those in it, however many
// there are. Those of others go on, and so do those that it gets later.
func TestRevokeByHolder(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		for _, n := range []int{2, 30} {
			b := &bank{accounts: map[string]string{}}
			s := setUp(t, b.engine(), coretest.Directory("staff", true)).unseal()
			s.op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
			s.must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
			team := s.in("team")
			s.op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
			team.op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
			s.policy("bank", `path "bank/*" { capabilities = ["read"] } path "team/bank/*" { capabilities = ["read"] }`)

			first, alice := s.login("staff", `{"name": "alice"}`)
			second, _ := s.login("staff", `{"name": "alice"}`)
			s.op(engine.Write, "identity/entity/id/"+alice, `{"policies": ["bank"]}`)
			robot := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"bank"}})
			give := func(by *stage, n int) {
				t.Helper()
				for range n {
					if _, err := by.give("bank/creds/app"); err != nil {
						t.Fatal(fault.Detail(err))
					}
				}
			}
			for _, token := range []string{first, second, robot.Token} {
				give(s.by(token), n)
				give(team.by(token), n)
			}
			give(s, 1)

			revoke := func(in *stage, holder string, want int) {
				t.Helper()
				if got := in.op(engine.Write, "sys/leases/revoke-holder/"+holder, `{"sync": false}`)["lease_count"]; got != float64(want) {
					t.Errorf("%s had %v leases, not %d", holder, got, want)
				}
			}
			revoke(team, "token/"+robot.Accessor, n)
			revoke(s, "entity/"+alice, 4*n)
			give(s.by(first), 1)
			s.settled(b, n+2)
			serial := ca.Serial(s.Operator)
			if top := fmt.Sprint(s.op(engine.Read, "sys/leases/top", "")["holders"]); !strings.Contains(top, serial) {
				t.Errorf("the serial number %s is not among %s", serial, top)
			}
			revoke(s, "certificate/"+serial, 1)
			revoke(s, "token/"+robot.Accessor, n)
			revoke(s, "token/none", 0)
			s.settled(b, 1)
			s.retired()
			for _, holder := range []string{"", "alice", "role/x", "entity/"} {
				if _, err := s.as("", engine.Write, "sys/leases/revoke-holder/"+holder, ""); !fault.Is(err, fault.Invalid) && !fault.Is(err, fault.NotFound) {
					t.Errorf("%q: %v", holder, err)
				}
			}
			if _, err := s.as(first, engine.Write, "sys/leases/revoke-holder/entity/"+alice, ""); !fault.Is(err, fault.Denied) {
				t.Errorf("without sudo: %v", err)
			}
		}
	})
}

// A lease in a namespace read the records of the namespaces beside it, which took the longer the
// more there were. One that cannot be read shows that it does not any more.
func TestLeaseQuotaReadsNoSiblings(t *testing.T) {
	t.Parallel()
	s, _ := setUpBank(t)
	s.must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	s.in("team").must(engine.Write, "sys/namespaces/api", new(conclavev1.CreateNamespaceRequest))
	api := s.in("team/api")
	api.op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.op(engine.Write, "sys/quotas/lease-count/api", `{"path": "team/api/bank", "max_leases": 1}`)
	v, _ := state.From(s.node.fsm.State())
	tx := v.Begin(true)
	tx.Put("core/namespaces/beside", &engine.Record{Value: []byte("damaged")})
	if verdict, err := s.node.Propose(t.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		t.Fatal(verdict, err)
	}
	_, first := api.give("bank/creds/app")
	_, second := api.give("bank/creds/app")
	if first != nil || !fault.Is(second, fault.Exhausted) {
		t.Error(errors.Join(first, fmt.Errorf("the second lease of one: %w", second)))
	}
}
