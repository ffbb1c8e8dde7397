package app

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func denied(format string, args ...any) error {
	return fault.New(fault.Denied, "permission denied: "+format, args...)
}

// isAdministrator reports whether the caller could write the app's policy and role directly, and so
// gains nothing by these routes. A rule that allows only some values does not count.
func (r *request) isAdministrator(a *conclavev1.App) bool {
	may := func(capability policy.Capability, path string, fields ...string) bool {
		q := &policy.Question{Path: access.CalledBy(r.ctx).From + path, Capability: capability, Now: r.call.Now, Parameters: policy.Setting("\x00", fields...)}
		return access.CallerOf(r.ctx).ACL.Decide(q).Allowed
	}
	if !may(policy.Update, "sys/policies/acl/"+policyName(a), "policy") {
		return false
	}
	if a.Identity == certificate {
		return may(policy.Update|policy.Sudo, "sys/enrollment/tokens", "policies")
	}
	return a.Identity == "" || may(policy.Update, rolePath(a), "token_policies", "certificate")
}

// edited returns which parts of an existing app differ from what the app wrote. A part that is
// missing is not edited.
func (r *request) edited(a *conclavev1.App) (policyEdited, roleEdited bool, err error) {
	if r.record.App == nil {
		return false, false, nil
	}
	text, err := r.digest(access.PoliciesPrefix + policyName(a))
	policyEdited = text != nil && !bytes.Equal(text, r.record.PolicyDigest)
	stored := identityIn(r.record, a.IdentityId)
	if err != nil || stored == nil {
		return policyEdited, false, err
	}
	role, err := r.roleDigest(stored.App)
	return policyEdited, role != nil && !bytes.Equal(role, stored.RoleDigest), err
}

// permitDirectory verifies that the caller can read the app's whole directory. A policy
// for one environment still matches the routes of every app, which have no labels.
func (r *request) permitDirectory(a *conclavev1.App) error {
	policyEdited, roleEdited, err := r.edited(a)
	switch {
	case err != nil || r.authorized || r.isAdministrator(a):
		return err
	case policyEdited || roleEdited: // it may now grant anything
		return denied("the app's policy or role was edited directly, so only a caller who can write both can manage the app; '%s' restores them", advice.ForApp(idOf(a)).Command("app create --overwrite"))
	}
	own, err := policy.Parse(policyName(a), []byte(policyText(a, access.CalledBy(r.ctx).From, nil)))
	if err != nil {
		return err
	}
	if covers, _ := access.CallerOf(r.ctx).ACL.Covers(own, r.call.Now); !covers {
		return denied("you cannot manage an app that has more access than you; you need read on %[1]s/data/%[2]s/*, and read and list on %[1]s/metadata/%[2]s and below, for the environment %[3]s",
			a.Mount, idOf(a), a.Environment)
	}
	return nil
}

// permit verifies that the caller holds everything that the app grants. A caller who chooses the
// workload, or gets its credential, can act as the app.
func (r *request) permit(a *conclavev1.App) error {
	if err := r.permitDirectory(a); err != nil || r.isAdministrator(a) {
		return err
	}
	by := access.CallerOf(r.ctx)
	if err := cmp.Or(r.permitGrants(a, r.record.Grants), r.permitPreviews(a)); err != nil {
		return err
	}
	for _, name := range a.Policies {
		if teams.IsRole(r.tx.View, name) {
			return denied("only an operator can give an app the team role %s, or issue a credential with it, because it would outlast your membership; omit the policy, or ask an operator", name)
		}
		if holds, err := r.policies.Holds(by, r.tx.View, name, r.call.Now); err != nil || !holds {
			return fault.Wrap(err, fault.Denied, "permission denied: the app has the policy %s, which you do not have yourself; ask an operator", name)
		}
	}
	return nil
}

// checkWorkload keeps one workload out of two environments, and out of a second team's apps.
func (r *request) checkWorkload(a *conclavev1.App) error {
	if workload(a) == "" || r.previous(a) != nil && workload(r.previous(a)) == workload(a) {
		return nil
	}
	if err := r.checkPattern(a); err != nil {
		return err
	}
	r.tx.Guard(variables.AppsFence)
	r.tx.Put(variables.AppsFence, new(engine.Record))
	for path, x := range r.tx.View.Scan(Prefix, "") {
		if !slices.ContainsFunc(IndexOf(x).Workloads, func(other string) bool { return overlap(other, workload(a)) }) {
			continue
		}
		other := strings.Split(path[len(Prefix):], "/")
		switch {
		case other[0] != a.Owner && !r.isAdministrator(a):
			return denied("%s is the identity of another team's app; ask an operator", a.Subject)
		case other[2] != a.Environment:
			return fault.New(fault.AlreadyExists, "%s is the identity of the app %s in the environment %s, and could then read both environments; use a separate identity for each", a.Subject, other[1], other[2])
		}
	}
	return nil
}

// checkPattern is for a new subject.
func (r *request) checkPattern(a *conclavev1.App) error {
	switch {
	case !HasPattern(a):
		return nil
	case !r.isAdministrator(a):
		return denied("only an operator can add a subject with a star, because it covers the namespaces of other teams too")
	}
	namespace, _, _ := strings.Cut(a.Subject, "/")
	r.call.Warn("Anyone who can create a namespace that matches %s can read all of %s", namespace, a.Directory)
	return nil
}
