package collect

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/lockout"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/evidencepack"
	"github.com/conclave-secrets/conclave/internal/span"
)

var authenticationItem = definition{
	"authentication", "Authentication", (*item).authentication,
	"People log in with a second factor, and password guessing causes a lockout. No enabled entity is inactive, " +
		"and no credential is a root token, never expires or is shared.",
}

func (it *item) authentication() {
	methods := it.table("methods", "Auth methods", "namespace", "path", "type", "lockout_after", "lockout_for", "second_factor")
	users := it.table("users", "Users with a password", "namespace", "user", "second_factor")
	entities := it.table("entities", "Entities", "namespace", "entity", "created", "disabled", "known_activity")
	searchUntil := time.Now().Add(activitySearchTime)
	for _, namespace := range it.namespaces() {
		if it.permitted(namespace, policy.Read, "sys/auth") {
			for at, m := range it.mounts(namespace) {
				if m.Method {
					it.checkMethod(method{m, namespace, at}, methods, users)
				}
			}
		}
		it.checkActivity(namespace, entities, searchUntil)
	}
	it.checkMachines()
	it.notCovered("How people protect the keys of their client certificates, and the inactivity of users who have never logged in.",
		"Batch tokens, and credentials that are shared within one network.")
}

// method is an auth method and its place.
type method struct {
	*mount.Mount
	namespace, path string
}

func (m method) has(match func(engine.Route) bool) bool {
	return slices.ContainsFunc(m.Engine.Routes, match)
}

func (it *item) checkMethod(m method, methods, users *evidencepack.Table) {
	// A password is what people log in with and can be guessed.
	if !m.has(func(r engine.Route) bool { return r.People && (r.Account != nil || r.FindAccount != nil) }) {
		factor := it.enforcedFactor(m, "")
		if factor == "" && m.has(func(r engine.Route) bool { return r.People }) {
			factor = "left to the identity provider"
			it.notCovered("Whether the identity provider of " + path.Join(m.namespace, m.path) + " requires a second factor.")
		}
		methods.Add(m.namespace, m.path, m.Engine.Type, "", "", factor)
		return
	}
	failures, lasts := lockout.Rule(m.Mount)
	it.checkLockout(m, failures, lasts)
	factor := it.enforcedFactor(m, "")
	switch {
	case m.Engine.Type == "userpass":
		factor = cmp.Or(factor, "by user")
		it.checkUsers(m, users)
	case factor == "": // any user of the directory can log in
		it.violation(m.namespace, m.path+"/login", "No login enforcement requires a second factor of all its users.",
			"write identity/mfa/login-enforcement/NAME mfa_method_ids=ID auth_method_accessors="+m.Accessor)
	}
	after := "never"
	if failures > 0 {
		after = count(int(failures), "failure")
	}
	methods.Add(m.namespace, m.path, m.Engine.Type, after, duration(uint64(lasts.Seconds())), cmp.Or(factor, "none"))
}

func (it *item) checkLockout(m method, failures uint32, lasts time.Duration) {
	most, least := it.want.MaxLoginAttempts, it.want.MinLockoutSeconds
	fix := fmt.Sprintf(`write %s user_lockout_config='{"lockout_disable":false,"lockout_threshold":%d,"lockout_duration":%d}'`,
		quote("sys/"+m.path+"/tune"), min(most, cmp.Or(failures, most)), max(least, uint64(lasts.Seconds())))
	switch {
	case failures == 0:
		it.violation(m.namespace, m.path, "Its lockout is disabled.", fix)
	case failures > most:
		it.violation(m.namespace, m.path, fmt.Sprintf("It allows %d failed logins, and the limit is %d.", failures, most), fix)
	case lasts < seconds(least):
		it.violation(m.namespace, m.path, fmt.Sprintf("Its lockout lasts %s, and %s is required.", span.String(lasts), duration(least)), fix)
	}
}

func (it *item) checkUsers(m method, t *evidencepack.Table) {
	for name, u := range readEach[*conclavev1.UserpassUser](it, m.namespace, m.path+"/users") {
		object, factor := m.path+"/users/"+name, it.enforcedFactor(m, name)
		switch {
		case u.TotpEnabled:
			factor = "TOTP"
		case u.TotpRequired:
			factor = "TOTP, to be set up before the next login"
		case factor == "":
			it.violation(m.namespace, object, "The user can log in without a second factor.", "write "+quote(object)+" totp_required=true")
		}
		t.Add(m.namespace, object, cmp.Or(factor, "none"))
	}
}

// enforcedFactor names the login enforcements that apply to a user, or to all users if that is
// empty.
func (it *item) enforcedFactor(m method, user string) string {
	var names []string
	err := it.view(m.namespace, func(v *state.View) error {
		tx := v.Begin(false)
		e, err := it.entityOf(tx, m, user)
		if err == nil {
			names, err = mfa.Enforcements(tx, m.Mount, e)
		}
		return err
	})
	if it.failed(m.namespace, "the login enforcements", err) {
		return "unknown"
	}
	if len(names) == 0 {
		return ""
	}
	return "login MFA: " + list(names)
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
