package breakglass

import (
	"cmp"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// recordWithdrawals writes the ordinary requests that have the effect of an order on its targets.
// They are sent if the order is lost, because only its approvers can put it in force again.
func (s *Store) recordWithdrawals(e *entry, all []*target) error {
	if e.said.Drill || e.Scope == nil {
		return nil
	}
	byNamespace := map[string][]string{}
	// An order for everything is a state of the cluster, and says nothing about each user.
	scope := cutoff.NewScope(e.Scope)
	disables := !scope.Whole() && (e.has(order.Disable) || e.has(order.Quarantine) && !scope.NamesSecrets())
	err := domain.Read(s.Host, func(root *state.View) error {
		for _, t := range all {
			lines := byNamespace[t.Shown.Namespace]
			switch in, open := root.In(t.Namespace); {
			case t.Shown.Status == order.Skipped:
			case t.Shown.Kind == kindEntity && disables && open:
				record, err := state.Read(in.Begin(false), t.Record, new(peerv1.EntityRecord))
				if err != nil {
					return err
				}
				lines = append(lines, identity.Disabling(t.Shown.Id, record)...)
			case e.has(order.Revoke):
				lines = append(lines, revocationOf(t.Shown)...)
			}
			byNamespace[t.Shown.Namespace] = lines
		}
		return nil
	})
	for namespace, lines := range byNamespace {
		for some := range slices.Chunk(lines, 100) {
			err = cmp.Or(err, s.note(e, path.Base(withdrawal.OrderWithdrew),
				audit.Field{Name: "namespace", Value: namespace}, audit.Field{Name: withdrawal.Field, Value: strings.Join(some, "\n")}))
		}
	}
	return err
}

func revocationOf(t *conclavev1.OrderTarget) []string {
	switch t.Kind {
	case kindToken:
		return []string{withdrawal.Line("write", "/auth/token/revoke-accessor", "accessor", t.Id)}
	case kindCertificate:
		return []string{withdrawal.Line("delete", "/sys/certificates/"+t.Id)}
	case kindEnrollment:
		return []string{withdrawal.Line("delete", "/sys/enrollment/tokens/"+t.Id)}
	case kindSecretID:
		return []string{withdrawal.Line("write", "/"+t.Name+"/secret-id-accessor/destroy", "secret_id_accessor", t.Id)}
	case kindLease:
		return []string{withdrawal.Line("write", "/sys/leases/revoke", "lease_id", t.Id)}
	}
	return nil
}
