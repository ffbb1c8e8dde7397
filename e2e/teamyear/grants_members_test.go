//go:build accept && linux

package teamyear

import (
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

var memberSteps = []grantsStep{
	{"add members", (*grantsYear).addMembers},
	{"change roles", (*grantsYear).changeRoles},
	{"remove a member", func(y *grantsYear) { y.dismiss(y.who) }},
	{"omit the environments", (*grantsYear).omitEnvironments},
	{"omit the limits", (*grantsYear).omitLimits},
	{"demote with an expiry", (*grantsYear).demoteWithExpiry},
	{"promote with an expiry", (*grantsYear).promoteWithExpiry},
	{"leave as the last admin", (*grantsYear).leaveAsLastAdmin},
	{"deny production", (*grantsYear).deny},
	{"deny variables after a schedule", (*grantsYear).denyScheduled},
	{"share a secret", (*grantsYear).shareSecret},
}

// anyRole returns a role of the current colleague, with random limits.
func (y *grantsYear) anyRole(environment string) grant {
	return grant{
		who: y.who, environment: environment, role: pick(y.year, []role{viewer, developer}), service: pick(y.year, append([]string{"", ""}, services...)),
		expires: pick(y.year, []time.Time{{}, {}, y.now().Add(time.Hour), y.now().Add(20 * day)}),
	}
}

func (y *grantsYear) requestRole(by string, g grant) error {
	if !g.isLimited() {
		return y.call(by, "write", "sys/teams/web/add", map[string]any{"member": g.who, "role": g.role.String(), "environments": g.environment})
	}
	in := map[string]any{"member": g.who, "role": g.role.String(), "environments": g.environment, "service": g.service}
	if !g.expires.IsZero() {
		in["ttl_seconds"] = g.expires.Sub(y.now()) / time.Second
	}
	return y.call(by, "write", "sys/teams/web/add-limited", in)
}

func (y *grantsYear) give(by string, g grant) {
	after, want := y.afterAdding(g)
	if y.denied[g.who] {
		want = mayFail
	}
	y.Logf("  %s has %v, and gets %v", g.who, y.rolesOf(g.who, g.environment), g)
	if y.attempt("adding a member", want, y.requestRole(by, g)) {
		y.setRoles(g.who, g.environment, after...)
	}
	y.compareAccess(g.who)
}

func (y *grantsYear) remove(by, who string) error {
	err := y.call(by, "write", "sys/teams/web/remove", map[string]any{"member": who, "environments": environments})
	if err == nil {
		y.roles = slices.DeleteFunc(y.roles, func(g grant) bool { return g.who == who })
	}
	return err
}

func (y *grantsYear) dismiss(who string) {
	want := mayFail
	if slices.ContainsFunc(y.roles, func(g grant) bool { return g.who == who && !y.hasExpired(g.expires) }) {
		want = mustSucceed
	}
	y.attempt("removing a member", want, y.remove(lead, who))
}

// hire gives the current colleague one role, and no other.
func (y *grantsYear) hire(g grant) {
	g.who = y.who
	y.dismiss(y.who)
	y.give(lead, g)
}

// outlast compares a person's access on both sides of an expiry.
func (y *grantsYear) outlast(expiry time.Time) {
	y.Advance(expiry.Sub(y.now()) - 2*time.Second)
	y.compareAccess(y.who)
	y.Advance(2 * time.Second)
	y.compareAccess(y.who)
}

func (y *grantsYear) addMembers() {
	for _, y.who = range colleagues {
		y.give(lead, y.anyRole(pick(y.year, environments)))
	}
	y.attempt("a member's own promotion", mustFail, y.requestRole(y.who, grant{who: y.who, environment: "prod", role: admin}))
}

func (y *grantsYear) changeRoles() {
	environment := pick(y.year, environments)
	y.hire(y.anyRole(environment))
	for range 4 {
		y.give(lead, y.anyRole(environment))
	}
	y.outlast(y.now().Add(time.Hour))
}

// omitEnvironments must give no environment, neither to a new member nor to an existing one.
func (y *grantsYear) omitEnvironments() {
	add := func() bool {
		return y.attempt("adding a member without environments", mayFail, y.call(lead, "write", "sys/teams/web/add", map[string]any{"member": y.who, "role": "viewer"}))
	}
	y.dismiss(y.who)
	add()
	y.compareAccess(y.who)
	y.hire(grant{environment: "dev", role: developer})
	if add() {
		y.setRoles(y.who, "dev", grant{who: y.who, environment: "dev", role: viewer})
	}
	y.compareAccess(y.who)
	y.dismiss(y.who)
}

// omitLimits demotes a contractor, and forgets the service, the expiry or both.
func (y *grantsYear) omitLimits() {
	environment, service := pick(y.year, environments), pick(y.year, services)
	for i := range 3 {
		expiry := y.now().Add(time.Hour)
		y.hire(grant{environment: environment, role: developer, service: service, expires: expiry})
		lower := []grant{{service: service}, {expires: expiry}, {}}[i]
		lower.who, lower.environment, lower.role = y.who, environment, viewer
		y.give(lead, lower)
		y.outlast(expiry)
	}
	y.dismiss(y.who)
}

func (y *grantsYear) demoteWithExpiry() { y.changeWithExpiry(developer, viewer) }

func (y *grantsYear) promoteWithExpiry() { y.changeWithExpiry(viewer, developer) }

func (y *grantsYear) changeWithExpiry(from, to role) {
	environment, expiry := pick(y.year, environments), y.now().Add(time.Hour)
	y.hire(grant{environment: environment, role: from})
	y.give(lead, grant{who: y.who, environment: environment, role: to, expires: expiry})
	y.outlast(expiry)
	y.hire(grant{environment: environment, role: to})
}

// leaveAsLastAdmin hands the team over, and lets the successor try to leave it without an admin.
func (y *grantsYear) leaveAsLastAdmin() {
	appoint := func(who string) {
		y.Write("sys/teams/web/add", `{"member": %q, "role": "admin", "environments": ["dev", "prod"]}`, who)
		for _, environment := range environments {
			y.setRoles(who, environment, grant{who: who, environment: environment, role: admin})
		}
	}
	y.dismiss(y.who)
	appoint(y.who)
	y.attempt("the removal of one of two admins", mustSucceed, y.remove(lead, lead))
	y.compareAccess(lead)
	demotion := map[string]any{"member": y.who, "role": "viewer", "environments": environments}
	if y.attempt("the demotion of the last admin", mustFail, y.call(y.who, "write", "sys/teams/web/add", demotion)) {
		appoint(y.who)
	}
	y.attempt("the removal of the last admin", mustFail, y.remove(y.who, y.who))
	y.compareAccess(y.who)
	appoint(lead)
	y.dismiss(y.who)
}

// deny attaches the policy to a person with each kind of role, and to a service, which keeps its
// own variables.
func (y *grantsYear) deny() {
	_, entity := y.By("").Login("staff", `{"name": "`+y.who+`"}`)
	for _, service := range []string{"", pick(y.year, services)} {
		y.hire(grant{environment: "dev", role: developer})
		y.give(lead, grant{who: y.who, environment: "prod", role: developer, service: service})
		y.Write("identity/entity/id/"+entity, `{"policies": [%q]}`, denyProduction)
		y.denied[y.who] = true
		y.compareAccess(y.who)
		y.give(lead, y.anyRole("prod"))
		y.Write("identity/entity/id/"+entity, `{"policies": []}`)
		delete(y.denied, y.who)
	}
	program := y.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app.web.orders.prod", denyProduction}})
	y.expect(y.Served(program.Token, "web/orders/prod/config"), "a broad deny keeps a service from its own variables")
}

// denyScheduled denies only the path of the variables that a value has left. A share of the value
// must not help.
func (y *grantsYear) denyScheduled() {
	v := y.schedule(y.assign(lead, pick(y.year, y.apps), y.newName("KEY"), y.key()))
	_, entity := y.By("").Login("staff", `{"name": "`+y.who+`"}`)
	y.Policy("no-variables", `path "secret/data/`+v.app.path+`" { capabilities = ["deny"] }`)
	y.hire(grant{environment: v.app.environment(), role: developer})
	y.Write("identity/entity/id/"+entity, `{"policies": ["no-variables"]}`)
	y.deniedVariables[y.who] = v.app
	y.compareAccess(y.who)
	y.dismiss(y.who)
	_, _, err := y.sdk(lead).Share(y.Context(), "secret/"+v.source.path, y.who, time.Hour)
	if y.attempt("sharing a denied value", mayFail, err) {
		y.shares = append(y.shares, share{y.who, v.source, len(v.source.versions), y.now().Add(time.Hour)})
	}
	y.compareAccess(y.who)
	y.Write("identity/entity/id/"+entity, `{"policies": []}`)
	delete(y.deniedVariables, y.who)
}

// shareSecret shares a secret that has lost a field, and variables with a reference.
func (y *grantsYear) shareSecret() {
	app := pick(y.year, y.apps)
	s, expiry := y.refer(app), y.now().Add(time.Hour)
	y.dismiss(y.who)
	y.store(s, s.current().with("admin_password", y.key()))
	y.store(s, s.current().with("admin_password", value{}))
	for _, shared := range []*secret{app, s} {
		_, _, err := y.sdk(lead).Share(y.Context(), "secret/"+shared.path, y.who, time.Hour)
		if y.attempt("sharing", mustSucceed, err) {
			y.shares = append(y.shares, share{y.who, shared, len(shared.versions), expiry})
		}
		y.compareAccess(y.who)
	}
	y.store(s, s.current().with("password", y.key()))
	y.outlast(expiry)
}
