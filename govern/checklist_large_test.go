package govern_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const perService = 100

// addServices gives each a role, a policy and its own secrets. These are copies of the record of
// secret/seed.
func addServices(s *coretest.Stage, from, to int) {
	for i := from; i < to; i++ {
		name := fmt.Sprint("app", i)
		s.Policy(name, fmt.Sprintf(`path "secret/data/%s/*" { capabilities = ["read"] }`, name))
		s.Write("auth/approle/role/"+name, `{"token_policies": [%q]}`, name)
		v, _ := state.From(s.Node.FSM.State())
		tx := v.Begin(true)
		table, _ := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
		at := slices.IndexFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return e.Mount.Path == "secret" })
		seed, _, _ := tx.Get(table.Entries[at].Id + "/seed")
		for j := range perService {
			tx.Put(fmt.Sprint(table.Entries[at].Id, "/", name, "/", j), seed)
		}
		if _, err := s.Node.Propose(s.Context(), tx.Txn()); err != nil {
			s.Fatal(err)
		}
	}
}

func TestLargeClusterReturnsItsLastResult(t *testing.T) {
	t.Parallel()
	s := setUpChecklist(t)
	s.Secret("seed", "web", "prod")
	checked := func(fresh bool) int {
		began := time.Now()
		n := s.Must(engine.Read, "sys/checklist", &conclavev1.ChecklistRequest{Fresh: fresh}).(*conclavev1.Checklist).Steps[1].Total
		t.Logf("%d secrets, fresh=%t: %s", n, fresh, time.Since(began))
		return int(n) / perService
	}
	first, all := testsize.Rounds(100, 21), testsize.Rounds(1000, 22)
	addServices(s, 0, first)
	checked(false)
	addServices(s, first, all)
	if got, want := []int{checked(false), checked(true), checked(false)}, []int{first, all, all}; !slices.Equal(got, want) {
		t.Errorf("checked the secrets of %d services, want %d", got, want)
	}
}
