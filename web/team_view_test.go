//go:build linux

package web_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	shop, shopDev = "services/show?service=web/shop", "service=web/shop&env=dev"
	shopVariables = "sys/variables/web/shop/dev"
)

// withTeam adds the team web, whose admin ada and developer ben have only team roles. It returns
// ada's client.
func (w *world) withTeam() *client.Client {
	ada := w.addPerson("ada", "")
	w.addPerson("ben", "")
	w.write("sys/teams/web", fields{"admins": "ada"})
	w.callAs(ada, "write", "sys/teams/web/add", fields{"member": "ben", "role": "developer", "environments": "dev"})
	w.callAs(ada, "write", "sys/services/web/shop", fields{})
	for environment, level := range map[string]string{"dev": "debug", "staging": "info", "prod": "warn"} {
		set := []fields{
			{"name": "DATABASE_URL", "value": "postgres://shop:" + rand.Text() + "@db/shop"},
			{"name": "LOG_LEVEL", "value": level},
			{"name": "PORT", "value": "3000"},
			{"name": "SESSION_KEY", "value": fmt.Sprintf("%x", rand.Text()[:16])},
			{"name": "STRIPE_KEY", "value": rand.Text()},
		}
		if environment != "prod" {
			set = append(set, fields{"name": "WEBHOOK_SECRET", "value": rand.Text()})
		}
		w.callAs(ada, "write", "sys/variables/web/shop/"+environment, fields{"set": set})
	}
	w.callAs(ada, "write", "sys/apps/web/shop/dev/rotations/SESSION_KEY/schedule", fields{"rotator": "random", "every_seconds": "30d"})
	return ada
}

// addTeamHistory gives each page of the service something to show. It returns ben's proposal.
func (w *world) addTeamHistory(ada *client.Client) (proposal string) {
	service := w.callAs(ada, "write", "sys/apps/web/shop/dev/tokens", fields{"name": "hosting"})["service"].(string)
	w.callAs(w.withToken(service[strings.Index(service, "cvs_"):]), "read", "secret/data/web/shop/dev/config", nil)
	w.callAs(w.withToken(w.tokens["ben"]), "read", "secret/data/web/shop/dev/config", nil)
	w.callAs(ada, "write", "sys/apps/web/shop/dev/tokens", fields{"name": "hosting"})
	w.callAs(ada, "write", "sys/apps/web/shop/dev/identities/ci", fields{"identity": "cert"})
	w.callAs(ada, "write", shopVariables+"/leaked", fields{"names": []string{"STRIPE_KEY"}})
	testwait.Eventually(w.T, func() error {
		if readers := fmt.Sprint(w.read("sys/readers/secret/data/web/shop/dev/config")); !strings.Contains(readers, "hosting") {
			return errors.New(readers)
		}
		return nil
	})
	return w.signIn("ben").get("services/variable?service=web/shop&env=prod").review("Value of STRIPE_KEY", rand.Text()).
		submit("Propose for prod", "reason", "New account").Request.URL.String()
}

func menuOf(d *document) string {
	return strings.Join(strings.Fields(textOf(elements(d.root, "nav")[0])), " ")
}

// internalTerm matches a path, a generated name, a hash, or a term of the layer below variables.
var internalTerm = regexp.MustCompile(`\b(secret|sys|auth|identity)/\S*|\b(team|app)\.web\S*|\b[0-9a-f]{8,}\b|\b[A-Za-z0-9_-]*\d[A-Za-z0-9_-]{19,}|` +
	`(?i:\b(apps?|identit(y|ies)|polic(y|ies)|mounts?|leases?|namespaces?|kv|entity|batch|break-glass|not shown, because you cannot list)\b)`)

func TestTeamSeesNoPathOrPolicy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	proposal := w.addTeamHistory(w.withTeam())
	for _, name := range []string{"ada", "ben"} {
		v := w.signIn(name)
		w.expect(menuOf(v.get(".")), "Overview Services Approvals Members")
		pages := append(v.crawl(6, ".", "jump?q=session", "services/inspect?"+shopDev+"&key=SESSION_KEY"),
			v.get("services/inspect?"+shopDev+"&key=SESSION_KEY").submit("Show history and readers"),
			v.get("services/inspect?"+shopDev+"&key=STRIPE_KEY").submit("Show history and readers"),
			v.get("services/history?"+shopDev).submit("Show changes"), v.get(proposal).submit("Show changes"))
		for _, d := range pages {
			d.hasStatus(http.StatusOK).hides("notice bad", `href="secrets`, `href="access`, `href="rotation`, `href="findings`)
			text := d.text()
			for _, n := range elements(d.root, "button", "input") {
				text += " " + attribute(n, "title") + " " + attribute(n, "placeholder")
			}
			// A command needs the ID of its request or token.
			text = regexp.MustCompile(`authenticator app|NAMESPACE/NAME|(approval approve|token revoke) \S+`).ReplaceAllString(text, "")
			if found := internalTerm.FindAllString(text, -1); found != nil {
				t.Errorf("%s sees %q on %s: %s", name, found, d.Request.URL, d.text())
			}
		}
	}
	ada := w.signIn("ada")
	ada.get(shop).shows("Rotated").hides("Reference")
	ada.get("services/readers?"+shopDev).shows("hosting", "ben", "developer")
	w.signIn("ben").get(shop).hides("Service tokens", "Machine logins").follow("Services").hides("New service")
	w.asRoot().get("services/readers?" + shopDev).shows("team.web.dev.admin").follow("Identities").shows("token")

	// What lies outside of services has a link only while it exists.
	w.write("secret/data/web/shop/dev/tls", fields{"data": fields{"key": w.password}})
	ada.get("services").follow("Other secrets").shows("secret/web/shop/dev/tls")
}

func TestMenuFollowsEachChangeOfAccess(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.withTeam()
	ben := w.signIn("ben")
	w.write("sys/policies/acl/auditors", fields{"policy": allow("sys/audit*", "read sudo")})
	for _, policies := range [][]string{{}, {"auditors"}, {}} {
		w.write("identity/entity/name/ben", fields{"policies": policies})
		w.expect(strings.Contains(menuOf(ben.get(shop)), "Audit"), len(policies) > 0)
	}
	w.write("sys/teams/web/remove", fields{"member": "ben"})
	ben.get(".").hides("web/shop")
}

// addOverdue stores secrets that are a year old.
func (w *world) addOverdue(paths ...string) {
	w.write("sys/rotation/policies/old", fields{"path": "secret/old/*", "max_age": "90d"})
	for _, path := range paths {
		value := client.Object(fields{"password": rand.Text(), "pin": rand.Text()})
		_, err := w.operator.KV("").Put(w.Context(), "old/"+path, value, client.ChangedAt(time.Now().AddDate(-1, 0, 0)))
		w.check(err)
	}
}

// markCompromised is for a secret without a rotator, whose rotation fails after the mark.
func (w *world) markCompromised(path string) {
	_, err := w.operator.Call(w.Context(), "write", "sys/rotation/rotate/"+path, fields{"compromised": true})
	w.expect(strings.Contains(fmt.Sprint(err), "is marked as compromised"), true)
}

func attentionOf(d *document) (rows []string) {
	for _, n := range elements(d.root, "section") {
		if strings.Contains(textOf(n), "Needs attention") {
			for _, row := range elements(n, "li") {
				rows = append(rows, strings.Join(strings.Fields(textOf(row)), " "))
			}
		}
	}
	return rows
}

// A leak was sorted by its due date, and named after the secret that stores all variables.
func TestOverviewStartsWithLeaks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	ada := w.withTeam()
	w.write("sys/rotation/policies/team", fields{"path": "secret/web/*", "max_age": "90d"})
	w.signIn("ben").get("services/variable?service=web/shop&env=prod").review("Value of PORT", "1").submit("Propose for prod", "reason", "Port")
	w.callAs(ada, "write", shopVariables+"/leaked", fields{"names": []string{"STRIPE_KEY"}})
	overview := w.signIn("ada").get(".")
	w.expect(attentionOf(overview)[0], "STRIPE_KEY in web/shop (dev) Leaked")
	overview.follow("STRIPE_KEY").shows("has leaked")

	w.addOverdue("a", "b", "c", "d", "e", "f")
	w.write("secret/data/new", fields{"data": fields{"password": rand.Text()}})
	w.markCompromised("secret/new")
	rows := attentionOf(w.asRoot().get("."))
	w.expect(rows[:2], []string{"STRIPE_KEY in web/shop (dev) Leaked", "secret/new Compromised"})
	w.expect(strings.Count(fmt.Sprint(rows), "Overdue"), 6)
}

func TestProposalsHaveNoDeadEnd(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	ada := w.withTeam()
	ben := w.signIn("ben")
	proposal := ben.get("services/variable?service=web/shop&env=prod").review("Value of STRIPE_KEY", w.password).submit("Propose for prod", "reason", "New").Request.URL.String()
	w.signIn("ada").get(proposal).submit("Show changes").submit("Reveal STRIPE_KEY", "comment", "Which account?").shows(w.password, "Which account?")
	ben.get(proposal).submit("Show changes").shows("Pending")
	w.callAs(ada, "write", "sys/variables/web/shop/prod", fields{"set": []fields{{"name": "STRIPE_KEY", "value": rand.Text()}}})
	ben.get(proposal).submit("Show changes").shows("Stale", "has changed STRIPE_KEY").hides("Pending").submit("Withdraw")
	w.signIn("ada").get(proposal).hasStatus(http.StatusNotFound).shows("no longer open", "withdrawn").follow("See what is waiting")
}

func TestPromoteAll(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.withTeam()
	page := w.signIn("ada").get("services/promote?service=web/shop&from=dev&env=prod").follow("Select all")
	page.save().shows("added WEBHOOK_SECRET; changed DATABASE_URL, LOG_LEVEL, STRIPE_KEY")
	page.follow("Select none").review().shows("at least one variable")
}

func TestTokensWithOneNameDiffer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.withTeam()
	ada := w.signIn("ada")
	create := func() *document {
		return ada.get(shop).follow("Service tokens").follow("Create token").submit("Create token", "name", "hosting")
	}
	create().hides("older token")
	older := pluck(w.read("sys/apps/web/shop/dev/tokens")["tokens"], "id")
	first := time.Now().Unix()
	testwait.Eventually(t, func() error { // a token's time has whole seconds
		if time.Now().Unix() <= first+1 {
			return errors.New("the same second")
		}
		return nil
	})
	create().shows("An older token has this name").follow("Done").follow("Revoke the older hosting").submit("Revoke token").hides("Older")
	left := pluck(w.read("sys/apps/web/shop/dev/tokens")["tokens"], "id")
	w.expect(len(left) == 1 && left[0] != older[0], true)
}
