package operator

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// This file has a check for the upgrade from 0.7.0 to 0.8.0; see upgrade_steps.go.

// findBroadDenies finds the policies with a deny that a team role overrides in 0.7.0.
func findBroadDenies(ctx context.Context, s *stepSearch) {
	prefixes, err := s.rolePrefixes(ctx)
	if err != nil {
		s.addFailure("the teams", err)
	}
	if len(prefixes) > 0 {
		s.checkDenies(s.readPolicies(ctx), prefixes, time.Now())
	}
}

// rolePrefixes returns the beginning of the roles' names for each environment of each team.
func (s *stepSearch) rolePrefixes(ctx context.Context) (prefixes []string, err error) {
	for request := new(conclavev1.ListTeamsRequest); ; {
		page := new(conclavev1.ListTeamsResponse)
		if err := cli.Request(ctx, s.cluster, "read", "sys/teams", request, page); err != nil {
			return nil, err
		}
		for _, t := range page.Teams {
			for _, e := range t.Environments {
				prefixes = append(prefixes, "team."+t.Name+"."+e.Name+".")
			}
		}
		if request.After = page.GetNextAfter(); request.After == "" {
			return prefixes, nil
		}
	}
}

func (s *stepSearch) readPolicies(ctx context.Context) (all []*policy.Policy) {
	for request := new(conclavev1.ListPoliciesRequest); ; {
		page, err := s.cluster.Auth().ListPolicies(ctx, request)
		if err != nil {
			s.addFailure("the policies", err)
		}
		for _, name := range page.GetNames() {
			if name == "root" { // it has no text
				continue
			}
			if p, err := s.readPolicy(ctx, name); err != nil {
				s.addFailure("the policy "+name, err)
			} else {
				all = append(all, p)
			}
		}
		if request.After = page.GetNextAfter(); request.After == "" {
			return all
		}
	}
}

func (s *stepSearch) readPolicy(ctx context.Context, name string) (*policy.Policy, error) {
	stored, err := s.cluster.Auth().ReadPolicy(ctx, &conclavev1.ReadPolicyRequest{Name: name})
	if err != nil {
		return nil, err
	}
	return policy.Parse(name, []byte(stored.Policy))
}

// checkDenies names a policy regardless of who has it, because later logins are unknown.
func (s *stepSearch) checkDenies(all []*policy.Policy, rolePrefixes []string, now time.Time) {
	roles := slices.DeleteFunc(slices.Clone(all), func(p *policy.Policy) bool {
		return !slices.ContainsFunc(rolePrefixes, func(prefix string) bool { return strings.HasPrefix(p.Name, prefix) })
	})
	for _, p := range all {
		if !slices.ContainsFunc(p.Rules, func(r *policy.Rule) bool { return r.Capabilities&policy.Deny != 0 }) {
			continue
		}
		for _, role := range roles {
			if deny, _ := role.OverriddenDeny([]*policy.Policy{p}, now); deny != nil {
				problem := fmt.Sprintf("its deny on %q will override team roles such as %s; narrow it if members who have this policy must keep that access", deny.Path, role.Name)
				s.add("the policy "+p.Name, problem, advice.Command("policy show %s", p.Name))
				break
			}
		}
	}
}
