//go:build linux

package web_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/conclave-secrets/conclave/internal/otp/otptest"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// markup would show as "bold" if a page did not keep it as text.
const markup = `<b id="planted">bold</b>`

// withShop adds the team web with the admin ada, who can invite, and ben, a developer in dev.
func (w *world) withShop() *world {
	w.addPerson("ada", allow("sys/enrollment/invite-new", "update"))
	w.addPerson("ben", allow("unused", "read"))
	w.write("sys/teams/web", fields{"admins": "ada"})
	w.write("sys/teams/web/add", fields{"member": "ben", "role": "developer", "environments": "dev"})
	w.write("sys/services/web/shop", fields{})
	for environment, port := range map[string]string{"dev": "3000", "prod": "8080"} {
		w.write("sys/variables/web/shop/"+environment, fields{"set": []fields{{"name": "PORT", "value": port}, {"name": "STRIPE_KEY", "value": w.password + environment}}})
	}
	return w
}

func passcodeFor(t *testing.T, setupKey string) string {
	return otptest.Code(t, "otpauth://totp/test?secret="+strings.TrimSpace(setupKey), time.Now())
}

func firstCode(d *document) string { return strings.TrimSpace(textOf(elements(d.root, "pre")[0])) }

func (w *world) inviteAs(inviter, name string) string {
	return firstCode(w.signIn(inviter).get("members").follow("Invite").submit("Create invitation", "name", name).shows("Invited "+name, "developer in dev, staging"))
}

// activate reaches a control with the Tab key, and presses Enter.
func (b *browser) activate(text string) *browser {
	b.Helper()
	for range 80 {
		if await[bool](b, `const e = document.activeElement; return e.innerText?.trim() === %[1]q || e.ariaLabel === %[1]q`, text) {
			return b.press(kb.Enter)
		}
		b.press(kb.Tab)
	}
	b.Fatalf("the Tab key does not reach %q", text)
	return b
}

// followLink opens an address as a click in a chat program does, from another site.
func (b *browser) followLink(address string) *browser {
	b.Helper()
	b.do(chromedp.Navigate("data:text/html,chat"))
	return b.open(address)
}

func (b *browser) signInHere(name string) *browser {
	return b.sees("Username").press(name + kb.Tab + b.password + kb.Enter)
}

func TestATeammateJoinsByKeyboard(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w := newWorldWithURL(t).withShop()
	link, password := w.inviteAs("ada", "sam"), randpass.New()
	w.visitor(w.console(0)).get("accept").hasStatus(http.StatusOK) // as a chat program's preview does
	b := w.browser().followLink(link).sees("Welcome, sam").followLink(link).sees("Welcome, sam")
	if address := await[string](b, `return location.href`); address != fixedURL+"/ui/accept" {
		t.Errorf("the address is %s", address)
	}
	b.press("short" + kb.Tab + "short" + kb.Enter).sees("characters")
	b.press(kb.Tab + kb.Tab + password + kb.Tab + password + kb.Enter).sees("Add a second factor")
	key := await[string](b, `return document.querySelector("pre").textContent`)
	if strings.Contains(b.source(), password) {
		t.Error("the page has the password")
	}
	b.open(fixedURL + "/ui/accept").sees(key).followLink(link).sees(key) // a phone reloads the page
	b.activate("Copy").press(kb.Tab + kb.Tab + "000" + kb.Enter).sees("passcode is incorrect")
	b.fill("Code from the app", passcodeFor(t, key)).press(kb.Enter).sees("Save your recovery codes")
	recovery := strings.Fields(await[string](b, `return document.querySelector("pre").textContent`))[0]
	b.open(fixedURL + "/ui/accept").sees(recovery)
	b.activate("I have saved them").sees("Your services").sees("web/shop")

	other := w.visitor(w.console(0)).get("sign-in").submit("Sign in", "username", "sam", "password", password, "passcode", recovery).shows("Overview")
	b.open(fixedURL + "/ui/account").sees("This browser").activate("Revoke all others").sees("Revoked 1 login")
	other.get(".").shows("Sign in").hides("Your services")
	b.followLink(link).sees("This invitation does not work").sees("already used")
}

func TestBadInvitationsChangeNothing(t *testing.T) {
	t.Parallel()
	w := newWorldWithURL(t).withShop()
	open := func(text string) *document {
		return w.visitor(w.console(0)).get("accept").submit("Continue", "invitation", text)
	}
	accept := func(link string) *document {
		factor := open(link).submit("Continue", "password", w.password, "again", w.password)
		return factor.submit("Verify", "code", passcodeFor(t, firstCode(factor))).shows("recovery codes").submit("I have saved them")
	}
	link := w.inviteAs("ada", "sam")
	expired := w.write("sys/enrollment/invitations", fields{"name": "late", "ttl_seconds": 1})["link"].(string)
	operator := w.write("sys/enrollment/invitations", fields{"name": "olga", "operator": true})
	testwait.Eventually(t, func() error {
		if text := open(expired).text(); !strings.Contains(text, "has expired") {
			return errors.New(text)
		}
		return nil
	})
	for text, cause := range map[string]string{
		link[:len(link)-9]: "incomplete or mistyped", markup: "not an invitation", operator["token"].(string): "for an operator",
	} {
		open(text).shows("This invitation does not work", cause).hides(markup)
	}
	open(link).submit("Continue", "username", "late", "password", w.password, "again", w.password).shows("has expired")
	for _, name := range []string{"sam", "late", "olga"} {
		if user := w.read("auth/userpass/users/" + name); user["password_unset"] != true || operator["link"] != nil {
			t.Errorf("%s is %v", name, user)
		}
	}

	isTaken := func(names ...string) {
		for _, name := range names {
			w.signIn("ada").get("services/team/invite?team=web").submit("Create invitation", "name", name).shows("is or was in use")
		}
	}
	remove := func(name string) *document {
		return w.signIn("ada").get("members").follow("Remove " + name).submit("Remove member")
	}

	// A removal revokes the console's invitation and frees the name. It lists an operator's.
	w.write("sys/teams/web/add", fields{"member": "late", "role": "viewer", "environments": "dev,staging,prod"})
	isTaken("sam", "olga", "late")
	remove("sam").shows("that were revoked: 1")
	open(link).shows("was revoked")
	accept("<" + w.inviteAs("ada", "sam") + ">").shows("web/shop")
	link = w.write("sys/enrollment/invitations", fields{"name": "kim"})["link"].(string)
	w.write("sys/teams/web/add", fields{"member": "kim", "role": "admin", "environments": "dev,staging,prod"})
	remove("kim").shows("an unused invitation")
	isTaken("kim")
	accept(link).shows("No services yet")
	remove("sam")
	isTaken("ben", "sam", "ada", "kim")
	w.addPerson("wide", allow("sys/*", "create update"))
	if _, err := w.withToken(w.tokens["wide"]).Call(t.Context(), "write", "sys/enrollment/invite-new", fields{"name": "new"}); !strings.Contains(fmt.Sprint(err), "exactly") {
		t.Errorf("a wildcard invites: %v", err)
	}

	w.write("sys/teams/web/add", fields{"member": "sam", "role": "viewer", "environments": "dev,staging,prod"})
	w.signIn("ada").get("members").hides("Reset sam")
	accept(firstCode(w.asRoot().get("members").follow("Reset sam").submit("Create invitation"))).shows("web/shop")
}

func TestLinksInChatLeadToApprovalsOnAPhone(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w, messages := newWorldWithURL(t).withShop(), make(chan string, 10)
	chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		_ = json.NewDecoder(r.Body).Decode(&message)
		messages <- message.Text
	}))
	defer chat.Close()
	w.write("sys/webhooks/chat", fields{"url": chat.URL, "format": "slack", "events": "approval.requested", "allow_loopback": true})
	nextLink := func() string {
		return regexp.MustCompile(`<(https:.*)\|Open in the console>`).FindStringSubmatch(<-messages)[1]
	}
	program, err := w.operator.KV("secret").Latest(t.Context(), "web/shop/prod/config")
	w.check(err)
	defer program.Close()

	ben := w.signIn("ben")
	ben.get("services/variable?service=web/shop&env=prod").review("Value of PORT", "9090").submit("Propose for prod", "reason", markup)
	ben.get(".").shows("Your proposals and requests", "Proposal for web/shop (prod)", markup, "Pending").hides(markup, "Needs attention")
	w.signIn("ada").get(".").shows("Needs attention", "Proposal for web/shop (prod)").hides(markup)
	phone := w.browser()
	phone.resize(narrow, 800)
	phone.followLink(nextLink()).signInHere("ada").sees(markup).sees("9090").activate("Apply").sees("Applied the proposal")
	testwait.Eventually(t, func() error {
		if s, err := program.Get(); err != nil || !strings.Contains(string(s.Response().GetValue().GetObject()), "9090") {
			return fmt.Errorf("the program has no new value: %w", err)
		}
		return nil
	})
	w.signIn("ada").get(".").shows("Recent activity", "changed PORT in web/shop (prod)", "staging · not used", "prod · 2").hides("Needs attention")

	laptop := w.browser().followLink(fixedURL + "/ui/services/show?service=web/shop").signInHere("ben").sees("3000")
	laptop.activate("Request access to prod").sees("Reason").press(markup + kb.Enter).sees("Waiting for an admin")
	request := nextLink()
	ben.send(http.MethodPost, request[len(fixedURL):], url.Values{"do": {"apply"}}).shows("Pending")
	ben.get("services/show?service=web/shop").hides("9090")
	phone.followLink(request).sees(markup).fill("Comment", "Not yet").press(kb.Enter).sees("Pending").activate("Approve").sees("is now viewer in web/shop (prod) for 2h")
	laptop.sees("Approved").activate("Open the service").sees("9090")
	phone.activate("End the role now").activate("Remove member").sees("Removed 1 role")
	ben.get("services/show?service=web/shop").shows("3000").hides("9090")
}

func TestGridShowsSettingsAndNoCredential(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1).withShop()
	const dev, grid = "sys/variables/web/shop/dev", "services/show?service=web/shop"
	credentials := map[string]string{"DECLARED_KEY": rand.Text(), "UNKNOWN": rand.Text(), "DB_HOST": "postgres://shop:" + rand.Text() + "@db/shop"}
	for name, value := range credentials {
		w.write(dev, fields{"set": []fields{{"name": name, "value": value}}})
	}
	w.write(dev, fields{"set": []fields{{"name": "APP_NAME", "value": markup}, {"name": "TZ", "value": "UTC"}, {"name": "URL", "value": "${STRIPE_KEY}", "reference": true}}})
	for _, name := range []string{"DECLARED_KEY", "DB_HOST", "STRIPE_KEY", "URL"} {
		_, _ = w.operator.Call(t.Context(), "write", dev+"/annotate", fields{"variable": name, "declared": "setting"}) // a password in a URL is rejected
	}
	ben := w.signIn("ben")
	ben.get(grid).shows("3000", "UTC", markup)
	// As in 0.5.0, the grid makes one request for each readable environment.
	entries := w.callAs(w.operator, "read", "sys/audit-search/"+dev, fields{"by": "ben", "limit": 100})["entries"]
	if paths := fmt.Sprint(pluck(entries, "path")); paths != "["+dev+"/settings]" {
		t.Errorf("the audit log has %v", entries)
	}
	for _, page := range []string{grid, "services/inspect?service=web/shop&env=dev&key=DECLARED_KEY", "."} {
		ben.get(page).hides(append(slices.Collect(maps.Values(credentials)), w.password, markup, "8080")...)
	}
	ben.get("services/inspect?service=web/shop&env=dev&key=PORT").shows("3000")
	if readers := fmt.Sprint(w.read("sys/readers/secret/data/web/shop/dev/config")); strings.Contains(readers, "ben") {
		t.Errorf("the secret has gained a reader: %s", readers)
	}

	w.write("sys/approval-requirements/secret/web/shop/dev/config", fields{"approvers": "ada"})
	ben.get(grid).shows("PORT").hides("3000", "UTC")
	w.write("secret/data/web/notes", fields{"data": fields{"a": "b"}})
	w.asRoot().get("secrets").shows("secret/web/notes").hides("dev/config")
}
