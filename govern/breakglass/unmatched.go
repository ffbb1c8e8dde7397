package breakglass

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// unmatched has a warning for each value of a repeated term that matches nothing. The targets of
// the other values would hide a typing error. It covers the values that resolve cannot look up.
func (f *search) unmatched() (all []string) {
	if len(f.scope.More) == 0 || len(f.targets) == 0 {
		return nil
	}
	values, second := append([]*peerv1.Scope{f.scope.Scope}, f.scope.More...), f.scope.More[0]
	check := func(repeated bool, key, value string, matches func() bool) {
		if repeated && value != "" && !matches() {
			all = append(all, fmt.Sprintf("The term %s=%s matches nothing now. Check its value.", key, value))
		}
	}
	hasTarget := func(matches func(*conclavev1.OrderTarget) bool) func() bool {
		return func() bool { return slices.ContainsFunc(f.targets, func(t *target) bool { return matches(t.Shown) }) }
	}
	home, cutsOff, seen := f.spaceOf(f.scope.Namespace), f.has(order.Revoke, order.Disable, order.Quarantine), slices.Collect(maps.Keys(f.labels))
	for _, x := range values {
		if x.Mount != "" && home != nil {
			place := strings.TrimSuffix(f.pathOf(home, x.Mount+x.Path), "/")
			check(second.Mount != "" && x.Path != "", "path", place, hasTarget(func(t *conclavev1.OrderTarget) bool { return cutoff.Under(t.Id, place) }))
		}
		check(second.Token != "" && cutsOff, "token", x.Token, hasTarget(func(t *conclavev1.OrderTarget) bool { return t.Kind == kindToken && t.Id == x.Token }))
		check(second.Certificate != "" && cutsOff && !serialForm.MatchString(x.Certificate), "certificate", x.Certificate,
			hasTarget(func(t *conclavev1.OrderTarget) bool {
				return t.Kind == kindCertificate && engine.Glob(x.Certificate, t.Name)
			}))
		check(second.Serial != "", "serial", x.Serial, func() bool { return f.matchedTerms["serial="+x.Serial] })
		check(second.Name != "", "name", x.Name, func() bool { return f.matchedTerms["name="+x.Name] })
		for i, want := range labelsOf(x) {
			check(labelsOf(second)[i] != "", engine.LabelNames[i], want, func() bool {
				return slices.ContainsFunc(seen, func(l engine.Labels) bool { return engine.SameLabel(want, l.Values()[i]) })
			})
		}
	}
	return all
}

func labelsOf(x *peerv1.Scope) [len(engine.LabelNames)]string {
	return engine.Labels{Class: conclavev1.Class(x.Class), Owner: x.Owner, Environment: x.Environment, Sensitivity: x.Sensitivity}.Values()
}
