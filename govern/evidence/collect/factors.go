package collect

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/lockout"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// checkSecondFactors examines each way in which people authenticate.
func (it *item) checkSecondFactors() (examined int) {
	methods := it.table("methods", "Auth methods", "namespace", "path", "type", "lockout_after", "lockout_for", "second_factor")
	users := it.table("users", "Users with a password", "namespace", "user", "second_factor", "person")
	for _, m := range it.methods() {
		factor, selfEnrolls := it.enforcedFactor(m, "")
		switch {
		case m.Engine.Type == "userpass":
			factor = cmp.Or(factor, "by user")
			it.checkUsers(m, users)
		case m.hasPasswords(), it.hasBrowserLogins(m):
			factor = it.checkExternalUsers(m, factor, selfEnrolls)
			examined++
		}
		after, lasts := describeLockout(m)
		methods.Add(m.namespace, m.path, m.Engine.Type, after, lasts, factor)
	}
	return examined + users.Len() + it.checkCertificates()
}

func describeLockout(m method) (after, lasts string) {
	if !m.hasPasswords() {
		return "", ""
	}
	failures, period := lockout.Rule(m.Mount)
	if after = "never"; failures > 0 {
		after = count(int(failures), "failure")
	}
	return after, duration(uint64(period.Seconds()))
}

// hasBrowserLogins is false for a JWT method whose roles are all for services.
func (it *item) hasBrowserLogins(m method) bool {
	if !m.has(func(r engine.Route) bool { return r.People }) {
		return false
	}
	type typedRole interface {
		proto.Message
		GetRoleType() string
	}
	for _, role := range readEach[typedRole](it, m.namespace, m.path+"/role") {
		if role.GetRoleType() != "jwt" {
			return true
		}
	}
	return false
}

// checkExternalUsers checks a method whose users the cluster cannot list, and describes its factor.
func (it *item) checkExternalUsers(m method, factor string, selfEnrolls bool) string {
	switch {
	case selfEnrolls:
		it.gap(m.namespace, "Users of %s can enroll a second factor themselves, and the cluster cannot tell whether all have done so.", m.path)
	case factor != "":
	case m.hasPasswords():
		it.violation(m.namespace, m.path+"/login", "No login enforcement requires a second factor of all its users.",
			"write identity/mfa/login-enforcement/NAME mfa_method_ids=ID auth_method_accessors="+m.Accessor)
		return "none"
	default:
		it.gap(m.namespace, "The cluster cannot tell whether the identity provider of %s requires a second factor.", m.path)
		return "left to the identity provider"
	}
	return factor
}

func (it *item) checkUsers(m method, t *evidencepack.Table) {
	const notEnrolled = "The user has not enrolled a second factor, and the password suffices to enroll one."
	for name, u := range readEach[*conclavev1.UserpassUser](it, m.namespace, m.path+"/users") {
		object := m.path + "/users/" + name
		factor, selfEnrolls := it.enforcedFactor(m, name)
		switch {
		case it.isDisabled(m, name):
			factor = "cannot log in: the entity is disabled"
		case u.TotpEnabled:
			factor = "TOTP"
		case selfEnrolls:
			factor += ", not enrolled"
			it.violation(m.namespace, object, notEnrolled, "write identity/mfa/method/totp/admin-generate method_id=ID entity_id=ID")
		case factor != "":
		case u.TotpRequired && u.PasswordUnset:
			factor = "TOTP required; the user has not chosen a password yet"
			it.gap(m.namespace, "%s was invited or imported, and has no password of their own. Accepting an invitation enrolls a second factor.", object)
		case u.TotpRequired:
			factor = "TOTP, to be set up before the next login"
			it.violation(m.namespace, object, notEnrolled, "write "+advice.Quote(m.path+"/totp/"+name)+" password")
		default:
			it.violation(m.namespace, object, "The user can log in without a second factor.", "write "+advice.Quote(object)+" totp_required=true")
		}
		t.Add(m.namespace, object, cmp.Or(factor, "none"), it.personOf(m, name))
	}
}

// checkCertificates counts the client certificates of people, to which login MFA does not apply.
func (it *item) checkCertificates() int {
	people := analyze(it, "people with certificates", "sys/access/what", func(g *effective.Graph) ([]*effective.Principal, error) {
		return slices.DeleteFunc(g.Principals, func(p *effective.Principal) bool { return !p.Person || !access.IsCertificate(p.Caller.Record) }), nil
	})
	for _, p := range people {
		it.gap(p.Namespace, "%s authenticates with a key alone. The cluster cannot tell whether a second factor protects that key.", p.Identity)
	}
	return len(people)
}

// enforcedFactor names the login enforcements that apply to a user, or to all users if that is
// empty. See mfa.Coverage for selfEnrolls.
func (it *item) enforcedFactor(m method, user string) (factor string, selfEnrolls bool) {
	var c mfa.Coverage
	err := it.view(m.namespace, func(v *state.View) error {
		tx := v.Begin(false)
		e, err := it.entityOf(tx, m, user)
		if err == nil {
			c, err = mfa.CoverageOf(tx, m.Mount, e)
		}
		return err
	})
	if it.failed(m.namespace, "the login enforcements", err) {
		return "unknown", false
	}
	if len(c.Names) == 0 {
		return "", false
	}
	return "login MFA: " + list(c.Names), c.SelfEnrolls
}

func (it *item) isDisabled(m method, user string) (disabled bool) {
	it.failed(m.namespace, "the entities", it.view(m.namespace, func(v *state.View) error {
		e, err := it.entityOf(v.Begin(false), m, user)
		disabled = e != nil && e.Disabled
		return err
	}))
	return disabled
}

// personOf returns the name that the other tables have for a user.
func (it *item) personOf(m method, user string) string {
	var id string
	it.failed(m.namespace, "the entities", it.view(m.namespace, func(v *state.View) error {
		e, err := it.entityOf(v.Begin(false), m, user)
		if e != nil {
			id = e.ID
		}
		return err
	}))
	return cmp.Or(it.nameOf(m.namespace, id), strings.TrimPrefix(m.path, mount.Auth)+":"+user)
}

// entityOf returns nil for a user without an entity.
func (it *item) entityOf(tx *state.Tx, m method, user string) (*identity.Entity, error) {
	if user == "" {
		return nil, nil
	}
	id, err := identity.ByAlias(tx, m.Mount, user)
	if id == "" {
		return nil, err
	}
	return it.Identities.Find(tx, id)
}
