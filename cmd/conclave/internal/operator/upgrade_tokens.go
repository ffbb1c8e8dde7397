package operator

import (
	"context"
	"errors"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// This file has a check for the upgrade from 0.7.0 to 0.8.0; see upgrade_steps.go. It predicts what
// core/iam/token/remainder.go evaluates.

// tokenSearch has what findLosingTokens has read of a namespace.
type tokenSearch struct {
	*stepSearch
	teamPrefixes []string
	// methods are by path, such as "approle/".
	methods map[string]struct{ Type string }
	tokens  map[string]*conclavev1.LookupTokenResponse
	losses  map[string]tokenLoss
	// roles are by path, and certificates has the policies of each serial number.
	roles        map[string]*tokenSource
	certificates map[string][]string
	revocations  *knownRevocations
}

// tokenLoss is what the upgrade takes from a token.
type tokenLoss struct {
	policies           []string
	teamRoles, revoked bool
}

// findLosingTokens names the stored tokens that lose access with the upgrade.
func findLosingTokens(ctx context.Context, steps *stepSearch) {
	s := &tokenSearch{stepSearch: steps, tokens: map[string]*conclavev1.LookupTokenResponse{}, losses: map[string]tokenLoss{}, roles: map[string]*tokenSource{}}
	accessors, err := s.list(ctx, "auth/token/accessors")
	if err == nil {
		err = cli.Request(ctx, s.cluster, "read", "sys/auth", nil, &s.methods)
	}
	if err == nil {
		s.teamPrefixes, err = s.rolePrefixes(ctx)
	}
	if err != nil {
		s.addFailure("the tokens", err)
		return
	}
	for _, accessor := range accessors {
		t, err := s.cluster.Auth().LookupToken(ctx, &conclavev1.LookupTokenRequest{Accessor: accessor})
		if err == nil {
			s.tokens[accessor] = t
		} else if !errors.Is(err, client.ErrNotFound) {
			s.addFailure("the token "+accessor, err)
		}
	}
	for _, accessor := range accessors {
		if t := s.tokens[accessor]; t != nil {
			s.report(t, s.lossOf(ctx, t))
		}
	}
}

func (s *tokenSearch) list(ctx context.Context, path string) (keys []string, err error) {
	for request := map[string]string{}; ; {
		var page struct {
			Keys      []string `json:"keys"`
			NextAfter string   `json:"next_after"`
		}
		if err := cli.Request(ctx, s.cluster, "list", path, request, &page); err != nil && !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
		keys, request["after"] = append(keys, page.Keys...), page.NextAfter
		if page.NextAfter == "" {
			return keys, nil
		}
	}
}

func (s *tokenSearch) report(t *conclavev1.LookupTokenResponse, loss tokenLoss) {
	object, show := "the token "+t.Accessor, advice.Command("token show --accessor %s", t.Accessor)
	if t.DisplayName != "" {
		object += " (" + t.DisplayName + ")"
	}
	if loss.revoked {
		s.add(object, "it will be revoked, because the certificate of its login is; log in with a new certificate", show)
		return
	}
	if len(loss.policies) > 0 {
		s.add(object, "it will lose policies that were removed from its role or user ("+strings.Join(loss.policies, ", ")+"); add them again if it needs them", show)
	}
	roles := slices.DeleteFunc(slices.Clone(t.IdentityPolicies), func(name string) bool {
		return !slices.ContainsFunc(s.teamPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	if loss.teamRoles && len(roles) > 0 {
		s.add(object, "it will lose its creator's team roles ("+strings.Join(roles, ", ")+"); replace it with a service token if it needs them", show)
	}
}

func (s *tokenSearch) lossOf(ctx context.Context, t *conclavev1.LookupTokenResponse) tokenLoss {
	loss, known := s.losses[t.Accessor]
	if !known {
		var err error
		if loss, err = s.predict(ctx, t); err != nil {
			s.addFailure("the token "+t.Accessor, err)
		}
		s.losses[t.Accessor] = loss
	}
	return loss
}

func (s *tokenSearch) predict(ctx context.Context, t *conclavev1.LookupTokenResponse) (loss tokenLoss, err error) {
	role, err := s.sourceOf(ctx, t)
	if err != nil {
		return loss, err
	}
	var above tokenLoss
	var given []string
	parent := s.tokens[wordAfter(t.End, "the token with the accessor ")]
	if parent != nil {
		above, given = s.lossOf(ctx, parent), parent.Policies
	}
	for _, name := range t.Policies {
		if !role.gives(name) || !role.lists() && slices.Contains(above.policies, name) {
			loss.policies = append(loss.policies, name)
		}
	}
	if serial := wordAfter(t.End, "revoked with the certificate "); serial != "" && t.EntityId != "" {
		if given, err = s.policiesOfCertificate(ctx, serial); err != nil {
			return loss, err
		}
	}
	// An orphan with an entity has outlived its parent, unless its role gave it that entity.
	hasOwnEntity := t.Orphan && role.Orphan || parent != nil && parent.EntityId != t.EntityId && t.Role != ""
	if t.Path == "auth/token/create" && !hasOwnEntity {
		loss.teamRoles = t.Orphan || role.lists() || above.teamRoles || !slices.Equal(withoutDefault(t.Policies), withoutDefault(given))
	}
	if loss.revoked = above.revoked; !loss.revoked && role.takesCertificates {
		loss.revoked, err = s.isRevoked(ctx, role.method, t.Metadata)
	}
	return loss, err
}

// wordAfter reads the parent from the explanation of a token's end, because 0.7.0 has no field for
// it.
func wordAfter(text, phrase string) string {
	_, rest, _ := strings.Cut(text, phrase)
	word, _, _ := strings.Cut(rest, ",")
	return word
}

func withoutDefault(policies []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(policies))), func(name string) bool { return name == "default" })
}

func (s *tokenSearch) policiesOfCertificate(ctx context.Context, serial string) ([]string, error) {
	if s.certificates != nil {
		return s.certificates[serial], nil
	}
	all := map[string][]string{}
	for request := new(conclavev1.ListCertificatesRequest); ; {
		page, err := s.cluster.Sys().ListCertificates(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, c := range page.Certificates {
			all[c.Serial] = c.Policies
			if c.Role == conclavev1.Role_ROLE_OPERATOR && len(c.Policies) == 0 {
				all[c.Serial] = []string{"root"}
			}
		}
		if request.After = page.GetNextAfter(); request.After == "" {
			s.certificates = all
			return all[serial], nil
		}
	}
}
