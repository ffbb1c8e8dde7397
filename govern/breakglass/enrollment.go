package breakglass

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
)

// findEnrollmentTokens finds the unused tokens and invitations that the scope selects. They
// would work again once the order is done.
func (f *search) findEnrollmentTokens(in *space) error {
	if !f.has(order.Revoke) {
		return nil
	}
	for record, x := range in.Scan(enrollment.TokensPrefix, "") {
		t, err := state.Read(in.Begin(false), record, new(conclavev1.EnrollmentToken))
		if err != nil {
			return err
		}
		parties, err := f.Enrolled.Parties(in.Begin(false), t)
		if err != nil {
			return err
		}
		if access.Lives(x, f.now) && slices.ContainsFunc(parties, func(c *access.Caller) bool {
			who := cutoff.WhoIs(f.root, c)
			return f.scope.HasCaller(f.root, &who)
		}) {
			f.selected[in.Key(record)] = true
			f.add(in, kindEnrollment, record, t.Id, t.Name)
		}
	}
	return nil
}
