package app

import (
	"bytes"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func denied(format string, args ...any) error {
	return fault.New(fault.Denied, "permission denied: "+format, args...)
}

// isAdministrator reports whether the caller could write the app's policy and role directly, and so
// gains nothing by these routes. A rule that allows only some values does not count.
func (r *request) isAdministrator(a *conclavev1.App) bool {
	may := func(capability policy.Capability, path string, fields ...string) bool {
		q := &policy.Question{Path: access.CalledBy(r.ctx).From + path, Capability: capability, Now: r.call.Now}
		q.Parameters = func() (arbitrary []engine.Parameter) {
			for _, name := range fields {
				arbitrary = append(arbitrary, engine.Parameter{Names: []string{name}, Values: []string{"\x00"}})
			}
			return arbitrary
		}
		return access.CallerOf(r.ctx).ACL.Decide(q).Allowed
	}
	if !may(policy.Update, "sys/policies/acl/"+a.Role, "policy") {
		return false
	}
	if a.Identity == certificate {
		return may(policy.Update|policy.Sudo, "sys/enrollment/tokens", "policies")
	}
	return may(policy.Update, rolePath(a), "token_policies", "certificate")
}

// edited returns which parts of an existing app differ from what the app wrote. A part that is
// missing is not edited.
func (r *request) edited() (policyEdited, roleEdited bool, err error) {
	a := r.stored.App
	if a == nil {
		return false, false, nil
	}
	text, err := r.digest(access.PoliciesPrefix + a.Role)
	if err != nil {
		return false, false, err
	}
	role, err := r.roleDigest(a)
	return text != nil && !bytes.Equal(text, r.stored.PolicyDigest), role != nil && !bytes.Equal(role, r.stored.RoleDigest), err
}

// permitEdited keeps a team away from an app that may now grant anything.
func (r *request) permitEdited(a *conclavev1.App) error {
	policyEdited, roleEdited, err := r.edited()
	if err == nil && (policyEdited || roleEdited) && !r.isAdministrator(a) {
		return denied("the app's policy or role was edited directly, so only a caller who can write both can manage the app; 'conclave app create --overwrite' restores them")
	}
	return err
}

// permit verifies that the caller holds everything that the app grants. A caller who chooses the
// workload, or gets its credential, can act as the app.
func (r *request) permit(a *conclavev1.App) error {
	if err := r.permitEdited(a); err != nil || r.isAdministrator(a) {
		return err
	}
	by := access.CallerOf(r.ctx)
	own, err := policy.Parse(a.Role, []byte(policyText(a, access.CalledBy(r.ctx).From)))
	if err != nil {
		return err
	}
	if covers, _ := by.ACL.Covers(own, r.call.Now); !covers {
		return denied("an app cannot have more access than you; you need read on %[1]s/data/%[2]s/*, and read and list on %[1]s/metadata/%[2]s and below, for the environment %[3]s",
			a.Mount, idOf(a), a.Environment)
	}
	for _, name := range a.Policies {
		if holds, err := r.policies.Holds(by, r.tx.View, name, r.call.Now); err != nil || !holds {
			return fault.Wrap(err, fault.Denied, "permission denied: the app has the policy %s, which you do not hold in full", name)
		}
	}
	return nil
}

// checkWorkload keeps one workload out of two environments, and out of a second team's apps.
func (r *request) checkWorkload(a *conclavev1.App) error {
	if workload(a) == "" || r.stored.App != nil && workload(r.stored.App) == workload(a) {
		return nil
	}
	for path, x := range r.tx.View.Scan(prefix, "") {
		if x.Description != workload(a) {
			continue
		}
		other := strings.Split(path[len(prefix):], "/")
		switch {
		case other[0] != a.Owner && !r.isAdministrator(a):
			return denied("%s is the identity of another team's app; ask an operator", a.Subject)
		case other[2] != a.Environment:
			return fault.New(fault.AlreadyExists, "%s is the identity of the app %s in the environment %s, and could then read both environments; use a separate identity for each", a.Subject, other[1], other[2])
		}
	}
	return nil
}

// trustBundle returns the CAs for the role of a SPIFFE app. A team cannot choose them: with a CA of
// its own, it could log in under any SPIFFE ID, and get the policies of that entity.
func (r *request) trustBundle(a *conclavev1.App, m *mount.Mount, given string) (string, error) {
	domain := a.Subject[:len("spiffe://")+strings.IndexByte(a.Subject[len("spiffe://"):], '/')+1]
	var trusted []string
	tx := r.tx.Below(m.Prefix)
	for path := range tx.Scan(m.Engine.Roles.Prefix, "") {
		role, _, err := engine.Load(tx, path, new(conclavev1.CertRole))
		if err != nil {
			return "", err
		}
		name := path[len(m.Engine.Roles.Prefix):]
		if name == a.Role && slices.Equal(role.AllowedUriSans, []string{a.Subject}) {
			if given == "" || strings.TrimSpace(given) == strings.TrimSpace(role.Certificate) {
				return role.Certificate, nil
			}
		} else if name != a.Role && !strings.HasPrefix(name, "app.") && !r.isAdministrator(a) &&
			slices.ContainsFunc(role.AllowedUriSans, func(pattern string) bool { return engine.Glob(pattern, a.Subject) }) {
			// A client that names no role gets the first that matches, which would be the new one.
			return "", denied("a role of auth/%s already accepts %s; ask an operator", a.AuthPath, a.Subject)
		}
		if slices.ContainsFunc(role.AllowedUriSans, func(pattern string) bool { return strings.HasPrefix(pattern, domain) }) {
			trusted = append(trusted, role.Certificate)
		}
	}
	same := func(a, b string) bool { return strings.TrimSpace(a) == strings.TrimSpace(b) }
	slices.Sort(trusted)
	trusted = slices.CompactFunc(trusted, same)
	switch {
	case given != "" && (r.isAdministrator(a) || slices.ContainsFunc(trusted, func(t string) bool { return same(t, given) })):
		return given, nil
	case given != "":
		return "", denied("no role of auth/%s trusts these CA certificates for %s, and only an operator can add them", a.AuthPath, domain)
	case len(trusted) == 0:
		return "", fault.New(fault.Precondition, "no role of auth/%s trusts a CA for %s yet; an operator must specify the trust bundle", a.AuthPath, domain)
	case len(trusted) > 1:
		return "", fault.New(fault.Precondition, "the roles of auth/%s trust different CAs for %s; specify the trust bundle", a.AuthPath, domain)
	}
	return trusted[0], nil
}
