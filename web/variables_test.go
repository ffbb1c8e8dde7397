//go:build linux

package web_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

const orders, ordersDev = "services/show?service=web/orders", "web/orders/dev/config"

// withService returns the lead of a team that has the service web/orders.
func (w *world) withService() *visitor {
	w.addPerson("lead", allow("unused", "read"))
	w.write("sys/teams/web", fields{"admins": []string{"lead"}})
	lead := w.signIn("lead")
	lead.get(".").follow("New service").submit("Create service", "name", "orders").follow("Import .env").save("file", "A=1\nB=2").shows("added A, B")
	return lead
}

// A team could not list the mount, so no link led to its secrets.
func TestTeamRolesReachTheirPages(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lead := w.withService()
	w.addPerson("viewer", allow("unused", "read"))
	lead.get("services").follow("Members of web").submit("Set role", "member", "viewer", "role", "viewer").shows("at least one environment").
		submit("Set role", "environments", "dev").shows("is now viewer in dev")
	lead.get(orders).follow("Add A to prod").save("Value of A", w.password).shows("added A")
	v := w.signIn("viewer")
	v.get("secrets/browse?path=secret").follow("web/").follow("orders/").follow("dev/").follow("config")
	for _, d := range v.crawl(4, orders) {
		d.hasStatus(http.StatusOK).hides("notice bad", w.password)
	}
	for _, record := range w.auditOf("viewer", "") {
		if strings.HasSuffix(record, " denied") || strings.Contains(record, " secret/data/") {
			t.Errorf("only following links caused: %s", record)
		}
	}
	v.get(orders).submit("Compare values").hides("Different", "Same as", "Edit A", "Reveal A in prod")
	v.send(http.MethodPost, orders+"&env=prod&key=A", url.Values{"do": {"reveal"}}).hasStatus(http.StatusForbidden).hides(w.password)

	add := lead.get(orders).follow("Identities").follow("Add identity").follow("Server certificate")
	added := add.submit("Add identity")
	add.submit("Add identity").shows("This ID exists")
	added.submit("Issue credential").shows("shown only once").submit("Remove identity", "confirm", "cert").shows("No identities in dev")
}

const skipOption = "Skip variables that cannot be imported"

func TestStaleVariableForms(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	add, promote := v.get(orders).follow("Add A to prod"), v.get(orders).follow("Promote B to staging").review()
	add.save("Value of A", "theirs")
	add.review("Value of A", "mine").shows("Somebody else has changed A")
	w.expect(w.secret("web/orders/prod/config"), fields{"A": "theirs"})
	v.get(orders).follow("Import .env").review("file", `{"B": 3, "NODE_OPTIONS": "x"}`).shows("Nothing was imported", "NODE_OPTIONS, which").hides("Save to dev").
		save("incomplete", skipOption).shows("changed B", "Skipped NODE_OPTIONS")
	promote.submit("Save to staging").shows("Nothing was saved").submit("Save to staging").shows("added B")
	promote.review().shows("Nothing changes", "Unchanged: B")
}

func TestVariablesThatNeedApproval(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	w.addPerson("bob", allow("none", "read"))
	w.write("sys/variables/web/orders/dev", fields{"set": []fields{{"name": "R", "value": "${A}", "reference": true}}})
	w.write("sys/approval-requirements/secret/"+ordersDev, fields{"approvers": []string{"bob"}})
	bob := w.signIn("bob")
	open := func(page string) *document { return v.get("services/" + page + "?service=web/orders&env=dev") }
	run := func(form *document) *document {
		request := form.submit("Request approval", "approval_reason", "release").Request.URL.String()
		bob.get(request).submit("Approve")
		return v.get(request).submit("Run once")
	}
	run(open("import").review("file", "R=frozen\nC=3", "incomplete", skipOption)).shows("skipped R")
	run(open("variable").review(newName, "A", newValue, "x")).shows("already has the variable A")
	run(open("variable").review(newName, "A", newValue, "x", "replace", "Replace variables that exist")).shows("The request has run")
	open("download").shows("creates no file").follow("Open the secret").submit("Reveal all").shows("Request approval")
	v.send(http.MethodPost, orders+"&env=dev&key=A", url.Values{"do": {"reveal"}}).shows("all literal values").hides("Request approval")
}

func TestServiceCommandsHaveAllFields(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	v.get("services").follow("New service").shows("[--env ENVIRONMENTS] [--mount MOUNT]")
	v.get(orders).follow("Identities").follow("Add identity").shows("[--auth-path AUTH_PATH]")
}

func TestANewServiceHasTurns(t *testing.T) {
	t.Parallel()
	newWorld(t, 1).withService().get(orders).follow("Rollout").shows("In turns", "No program of the service is running, so nothing has verified version 1.")
}

// The columns came from the secrets, so an environment that lacked all of them was left out.
func TestComparisonHasEmptyEnvironments(t *testing.T) {
	t.Parallel()
	newWorld(t, 1).withService().get("secrets/compare?path=secret/web/orders").shows("staging", "Missing")
}

func TestPageOfAVariable(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	const dev = "sys/variables/web/orders/dev"
	w.write(dev, fields{"set": []fields{{"name": "STRIPE_KEY", "value": w.password}}})
	w.write(dev+"/leaked", fields{"names": []string{"STRIPE_KEY"}})
	v.get(orders).shows("Leaked").hides(w.password).submit("Compare values").shows("Leaked")
	w.write(dev, fields{"set": []fields{{"name": "STRIPE_KEY", "value": "second"}}, "unset": []string{"A"}})
	v.get(orders).hides("Leaked")
	page := v.get("jump?q=stripe").follow("STRIPE_KEY in web/orders").submit("Save note", "note", "Billing dashboard").shows("Saved the note", "Billing dashboard").hides("has leaked")
	page.submit("Show history and readers").shows("Wrote", "Stored in").hides(w.password).
		follow("Roll back to version 2").save().shows("saved yet", "leaked value").submit("Save to dev", "leaked", "Use STRIPE_KEY anyway").shows("changed STRIPE_KEY")
	w.expect(w.secret(ordersDev), fields{"B": "2", "STRIPE_KEY": w.password})
	v.get("secrets?q=stripe").follow("STRIPE_KEY").shows("has leaked").submit("Show history and readers").shows("Restored the value of version 2")
	v.get("services/inspect?service=web/orders&env=dev&key=A").submit("Show history and readers").follow("Roll back to version 1").save().shows("added A")

	w.addPerson("outsider", allow("sys/inventory", "read", "secret/metadata/*", "read"))
	outsider := w.signIn("outsider")
	for _, search := range []string{"jump?q=stripe", "secrets?q=stripe"} {
		outsider.get(search).hasStatus(http.StatusOK).hides("STRIPE_KEY")
	}
}

func TestTeamSchedulesARotation(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	w.write("sys/variables/web/orders/dev", fields{"set": []fields{{"name": "SESSION_KEY", "value": strings.Repeat("0123456789abcdef", 2)}}})
	const page = "services/inspect?service=web/orders&env=dev&key=SESSION_KEY"
	form := v.get(page).follow("Rotate")
	form.submit("Preview schedule", "arguments", "user").shows("NAME=VALUE")
	preview := form.submit("Preview schedule", "rotator", "random", "every_seconds", "30d").shows("becomes unreadable")
	preview.submit("Save schedule", "previous_variable", "OLD_KEY").shows("What will happen")
	v.get(page).hides("Last proof")
	preview.submit("Save schedule").shows("Every 30d", "Next automatic rotation", "a random key has no issuer").hides("grace").
		follow("Rotate").submit("Preview a rotation now").submit("Rotate now").shows("Started the rotation").
		follow("Rotate").submit("Pause").shows("Paused the schedule").hides("Next automatic rotation").
		follow("Rotate").submit("Stop schedule").shows("Stopped the schedule").hides("Every 30d", "On request")
}

// The review of a rename printed the value, and a promotion showed it to the destination's viewers.
func TestADeclaredCredentialStaysHidden(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	const dev, value = "sys/variables/web/orders/dev", "plain-words"
	w.write(dev, fields{"set": []fields{{"name": "VENDOR_NAME", "value": value}}})
	w.write(dev+"/annotate", fields{"variable": "VENDOR_NAME", "declared": "credential"})
	v.get(orders).follow("Promote VENDOR_NAME to staging").review().hides(value).submit("Save to staging").shows("added VENDOR_NAME")
	v.get(orders).hides(value)
	editor := v.get("services/variable?service=web/orders&env=staging")
	editor.review("Name of VENDOR_NAME", "OTHER_NAME").shows("Save to staging", "env rename VENDOR_NAME OTHER_NAME").hides(value).submit("Save to staging").shows("added OTHER_NAME")
	v.get(orders).shows("OTHER_NAME").hides(value)
}
