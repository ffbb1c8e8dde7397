package operator

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// This file reads the roles and users for upgrade_tokens.go.

// tokenSource is a token role, or a role or user of an auth method. The zero value gives every
// policy.
type tokenSource struct {
	Policies       []string `json:"token_policies"`
	NoDefault      bool     `json:"token_no_default_policy"`
	Allowed        []string `json:"allowed_policies"`
	AllowedGlob    []string `json:"allowed_policies_glob"`
	Disallowed     []string `json:"disallowed_policies"`
	DisallowedGlob []string `json:"disallowed_policies_glob"`
	Orphan         bool     `json:"orphan"`
	// method is the path of the auth method, such as "auth/approle/", or empty for a token role.
	method            string
	takesCertificates bool
}

func (r *tokenSource) lists() bool { return len(r.Allowed)+len(r.AllowedGlob) > 0 }

func (r *tokenSource) gives(name string) bool {
	isImplied := name == "default" && !r.NoDefault
	if r.method != "" {
		return isImplied || slices.ContainsFunc(r.Policies, func(given string) bool { return strings.EqualFold(given, name) })
	}
	matches := func(exact, globs []string) bool {
		return slices.Contains(exact, name) || slices.ContainsFunc(globs, func(glob string) bool {
			matched, _ := regexp.MatchString("^"+strings.ReplaceAll(regexp.QuoteMeta(glob), `\*`, ".*")+"$", name) // it is quoted
			return matched
		})
	}
	isAllowed := matches(r.Allowed, r.AllowedGlob) || name != "default" && !r.lists()
	return (isImplied || isAllowed) && !matches(r.Disallowed, r.DisallowedGlob)
}

func (s *tokenSearch) sourceOf(ctx context.Context, t *conclavev1.LookupTokenResponse) (*tokenSource, error) {
	if t.Role == "" {
		return new(tokenSource), nil
	}
	method := ""
	for path := range s.methods {
		if strings.HasPrefix(t.Path, "auth/"+path) {
			method = path
		}
	}
	if method == "" {
		return nil, errors.New("its auth method was moved; compare its policies with those of " + t.Role)
	}
	path, kind := "auth/"+method+t.Role, s.methods[method].Type
	if known := s.roles[path]; known != nil {
		return known, nil
	}
	r := &tokenSource{takesCertificates: kind == "cert"}
	if method != "token/" {
		r.method = "auth/" + method
	}
	var err error
	if kind == "ldap" {
		err = s.readAccount(ctx, r, strings.TrimPrefix(t.Role, "accounts/"))
	} else {
		err = cli.Request(ctx, s.cluster, "read", path, nil, r)
	}
	if err == nil {
		s.roles[path] = r
	}
	return r, err
}

// readAccount adds up the policies of an LDAP method's configuration, a user and their groups.
func (s *tokenSearch) readAccount(ctx context.Context, r *tokenSource, name string) error {
	var account struct{ Groups []string }
	var user struct {
		Policies []string
		Groups   string
	}
	read := func(path string, out any) error {
		if err := cli.Request(ctx, s.cluster, "read", r.method+path, nil, out); !errors.Is(err, client.ErrNotFound) {
			return err
		}
		return nil
	}
	if err := errors.Join(read("config", r), read("accounts/"+name, &account), read("users/"+name, &user)); err != nil {
		return err
	}
	r.Policies = append(r.Policies, user.Policies...)
	mapped, err := s.list(ctx, r.method+"groups")
	for _, name := range slices.Concat(account.Groups, strings.Split(user.Groups, ",")) {
		var group struct{ Policies []string }
		if name = strings.ToLower(name); err == nil && slices.Contains(mapped, name) {
			err = read("groups/"+name, &group)
		}
		r.Policies = append(r.Policies, group.Policies...)
	}
	return err
}
