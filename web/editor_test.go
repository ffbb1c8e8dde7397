//go:build linux

package web_test

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

const devEditor, devVariables = "services/variable?service=web/orders&env=dev", "sys/variables/web/orders/dev"

const newName, newValue = "Name of the new variable", "Value of the new variable"

func (d *document) review(pairs ...string) *document {
	d.Helper()
	return d.submit("Review changes", pairs...)
}

// save reviews a change, and confirms it.
func (d *document) save(pairs ...string) *document {
	d.Helper()
	return d.review(pairs...).submit("Save to " + d.Request.URL.Query().Get("env"))
}

func (b *browser) saveTo(environment string) *browser {
	b.Helper()
	return b.click("Review changes").click("Save to " + environment)
}

func (w *world) setVariables(environment string, values fields) {
	w.Helper()
	var set []fields
	for name, value := range values {
		set = append(set, fields{"name": name, "value": value})
	}
	w.write("sys/variables/web/orders/"+environment, fields{"set": set})
}

// recordedConsole returns the origin of a proxy, and a function that returns all its responses.
func (w *world) recordedConsole() (origin string, responses func() string) {
	var mu sync.Mutex
	var all []byte
	node, _ := url.Parse(w.Vault[0])
	proxy := httptest.NewTLSServer(&httputil.ReverseProxy{
		Transport: w.visitor("").client.Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(node)
			r.Out.Header.Del("Accept-Encoding")
		},
		ModifyResponse: func(r *http.Response) error {
			text, err := httputil.DumpResponse(r, true)
			mu.Lock()
			defer mu.Unlock()
			all = append(all, text...)
			return err
		},
	})
	w.Cleanup(proxy.Close)
	return proxy.URL, func() string {
		mu.Lock()
		defer mu.Unlock()
		return string(all)
	}
}

func TestEditorByKeyboard(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w := newWorld(t, 1)
	w.withService()
	untouched, old, theirs, mine := rand.Text(), rand.Text(), rand.Text(), "mine.1"
	w.setVariables("dev", fields{"LOG_LEVEL": "warn", "MAIL_KEY": old, "MAIL_TEXT": "hello", "STRIPE_KEY": untouched, "WORKER_LOG_LEVEL": "very-quiet"})
	origin, responses := w.recordedConsole()
	b := w.browser(origin)
	b.open(origin + "/ui/sign-in?method=token").press(w.tokens["lead"] + kb.Enter).sees("Your services").open(origin + "/ui/" + devEditor)
	next := func() *browser { return b.down(kb.Enter, chromedp.ModifierCtrl) }
	b.down("/").press("l_").down(kb.Enter).press(mine).down(kb.Enter).press("two").press(kb.Enter, chromedp.ModifierShift).press("lines")
	b.press(kb.ArrowUp + kb.Home + kb.ArrowUp + kb.ArrowUp + kb.End + kb.Backspace).down(kb.Enter).press("debug").sees("3 unsaved")
	next().sees("Save to dev").sees("warn")

	w.setVariables("dev", fields{"LOG_LEVEL": "error", "MAIL_KEY": theirs, "B": theirs})
	next().sees("Nothing was saved").sees("Somebody else has changed LOG_LEVEL, MAIL_KEY since").sees("error")
	w.expect(w.read(devVariables)["version"], 3.0)
	b.press(kb.Escape).sees("3 unsaved")
	next().sees("Overwrite and save").press(kb.Tab + kb.Enter).sees("changed LOG_LEVEL, MAIL_KEY, MAIL_TEXT.")
	want := fields{"A": "1", "B": theirs, "LOG_LEVEL": "debug", "MAIL_KEY": mine, "MAIL_TEXT": "two\nlines", "STRIPE_KEY": untouched, "WORKER_LOG_LEVEL": "very-quiet"}
	w.expect(w.secret(ordersDev), want)
	w.expect(w.read(devVariables)["version"], 4.0)
	for _, value := range []string{untouched, old, theirs, "very-quiet", mine} {
		w.expect(strings.Contains(responses(), value), value == mine || value == "very-quiet") // a setting
	}

	t.Log("Paste a file, add rows, undo an edit, and let a revealed value expire")
	await[bool](b, `const clipboardData = new DataTransfer();
		clipboardData.setData("text", "A=9\nexport PASTED='a b'");
		return document.querySelector("#filter").dispatchEvent(new ClipboardEvent("paste", {clipboardData, bubbles: true, cancelable: true}))`)
	b.sees("Changes to web/orders (dev)").click("Save to dev").sees("added PASTED; changed A.")
	b.fill("Value of A", "8").sees("1 unsaved").click("Undo the edit of A").click("Add variable").press("X" + kb.Tab + "1").down(kb.Enter).press("Y" + kb.Tab + "2")
	w.expect(strings.Contains(b.click("Reveal STRIPE_KEY").source(), untouched), true)
	await[bool](b, `elapse(30000); return true`)
	w.expect(strings.Contains(b.source(), untouched), false)
	b.press("suffix").saveTo("dev").sees("added X, Y.")
	want["A"], want["PASTED"], want["X"], want["Y"] = "9", "a b", "1", "2"
	w.expect(w.secret(ordersDev), want)

	t.Log("A file is stored exactly, or rejected")
	drop := func(name, content string) *browser {
		await[bool](b, "%s", `const dataTransfer = new DataTransfer();
			dataTransfer.items.add(new File([`+content+`], "file"));
			document.querySelector("[aria-label='Value of `+name+`']").dispatchEvent(new DragEvent("drop", {dataTransfer, bubbles: true}));
			return true`)
		return b
	}
	drop("A", `"a\nb\r\n"`).sees("would change the line breaks")
	drop("A", `new Uint8Array([255, 254, 97, 0])`).sees("is UTF-16")
	drop("X", `"\ufeffa\r\n"`).sees("1 unsaved")
	drop("Y", `""`).sees("2 unsaved").saveTo("dev").sees("changed X, Y.")
	want["X"], want["Y"] = "\ufeffa\r\n", ""
	w.expect(w.secret(ordersDev), want)
}

func TestEditorSaysWhatHappens(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lead := w.withService()
	editor := lead.get(devEditor)
	editor.submit("Review the import", "file", "K=ENC[AES256_GCM,data:a]").shows("encrypted with sops")
	editor.review("file", "K=1", "Value of A", "x").shows("save or undo the edited rows first")
	editor.review("Value of A", "x", "Type of A", "reference").shows("select the type Text")
	long := editor.review("file", "B=\nA"+strings.Join(strings.Split("ABCDEFGHIJKLMN", ""), "=1\nA")+"=1")
	w.expect(strings.Contains(textOf(elements(long.root, "ins")[0]), "empty"), true)
	long.submit("Save to dev").shows("AL and 2 more; changed B.")

	w.write(devVariables+"/annotate", fields{"variable": "A", "note": "Ask billing", "declared": "credential"})
	lead.get(devEditor).save("Name of A", "PORT").follow("All environments").follow("PORT").shows("Ask billing", "Credential")
	lead.get(orders).follow("History").follow("Earlier values").follow("Roll back").review().shows("Changes to web/orders (dev)")

	w.addPerson("dana", allow("unused", "read"))
	lead.get("members").submit("Set role", "member", "dana", "role", "viewer", "environments", "dev").hides("is still")
	dana := w.signIn("dana")
	dana.get(devEditor).shows("You cannot save", "Reveal all").hides("Add variable")
	lead.get("members").submit("Set role", "member", "dana", "environments", "staging").shows("dana is still viewer in dev")
	w.setVariables("prod", fields{"A": "1"})
	dana.get(orders).follow("prod").review("Name of A", "B").shows("from A", "Propose for prod")
}

func TestVariableEditsLoseNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.withService()
	stale := v.get(devEditor).submit("Reveal all")
	stale.review().shows("Nothing was edited")
	stale.review("Name of A", "B").shows("Two rows have the name B")
	stale.review(newName, "N").shows("Either enter a value")
	stale.review(newValue, "typed").shows("has no name", "typed")
	stale.review("file", "N='open").shows("line 1", "N='open")
	stale.review("Value of A", "x").submit("Save to dev", "Value of A", "unreviewed").shows("Nothing was saved", "unreviewed")
	stale.save("Value of A", "first").shows("changed A.")
	stale.save("Value of B", "\nx\n", "crlf.1", "on").shows("changed B.")
	conflict := stale.review("Value of A", "second").hasStatus(http.StatusConflict)
	w.setVariables("dev", fields{"A": rand.Text()})
	conflict = conflict.submit("Overwrite and save to dev").shows("Nothing was saved")
	w.setVariables("dev", fields{"A": rand.Text()}) // the review looks the same
	conflict.submit("Overwrite and save to dev").shows("Nothing was saved").submit("Overwrite and save to dev").shows("changed A")
	v.get(devEditor).save("Name of A", "B", "Name of B", "A").submit("Reveal A").save("Name of A", "C", "Name of B", "A")
	w.expect(w.secret(ordersDev), fields{"A": "second", "C": "\r\nx\r\n"})
	stale.review("Value of B", "again").shows("Somebody else has changed B")

	w.write("secret/data/web/shared/dev/x", fields{"data": fields{"v": w.password}})
	v.get(devEditor).review("Value of C", "${secret/web/shared/dev/x#v}").shows("only the type Reference").save("Type of C", "reference").shows("confirm the new access").
		submit("Save to dev", "grant", "Let web/orders (dev) read secret/data/web/shared/dev/x").follow("All environments").submit("Reveal C in dev").shows(w.password)
	v.get(orders).follow("Import .env").review("file", "C=frozen\nD=4").shows("Nothing was imported", "C, which is a reference").hides("Save to dev").
		save("incomplete", skipOption).shows("Skipped C", ": added D.")
	v.get(devEditor).review("file", "C=frozen\nD=", "incomplete", skipOption).shows("Skipped C", "Becomes empty").submit("Save to dev").follow("All environments").shows("Empty")
	v.get(devEditor).save("file.0", "on", "Delete D", "on").shows("changed A; removed D").save("Name of A", "A_FILE")
	v.get(orders).follow("Download").shows("env export --allow-incomplete").submit("Download orders.dev.env").shows("# A_FILE is a file", "second")
	w.callAs(w.operator, "delete", "sys/apps/web/orders/dev", nil) // or the target could not be deleted
	w.callAs(w.operator, "delete", "secret/data/web/shared/dev/x", nil)
	w.write("sys/services/web/orders", fields{})
	v.get(orders).submit("Reveal A_FILE in dev").shows("second").follow("Download").submit("Download orders.dev.env").shows("C refers to secret/web/shared/dev/x")
}

func TestEditorSetsAVariableFromARole(t *testing.T) {
	t.Parallel()
	const role = "identity/oidc/issue/web.dev.aws"
	w := newWorld(t, 1)
	v := w.withService()
	w.write("identity/oidc/config", fields{"issuer": "https://conclave.example.com"})
	w.write("identity/oidc/key/k", fields{"allowed_client_ids": "*", "algorithm": "ES256"})
	w.write("identity/oidc/role/web.dev.aws", fields{"key": "k", "client_id": "sts", "ttl": "1h"})
	w.write("sys/teams/web", fields{"short_lived": true})
	editor := v.get(devEditor)
	w.expect(strings.Contains(editor.source, role), true)
	editor.review(newName, "TOKEN_FILE", "Type of the new variable", "role", "Role of the new variable", role).shows("role:web.dev.aws").
		submit("Save to dev", "grant", "Let web/orders (dev) read "+role).shows("added TOKEN_FILE").submit("Reveal all").shows("${" + role)
	v.get(orders).shows("Short-lived").hides("Reveal TOKEN_FILE").follow("Download").submit("Download orders.dev.env").shows("would lack TOKEN_FILE").
		submit("Download orders.dev.env", "incomplete", "Omit variables that come from roles").shows("# TOKEN_FILE is omitted", "A=")
}

func TestProposalInTheConsole(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lead, current, proposed := w.withService(), rand.Text(), rand.Text()
	w.addPerson("dana", allow("unused", "read"))
	lead.get("members").submit("Set role", "member", "dana", "environments", "dev")
	w.setVariables("prod", fields{"LOG_LEVEL": "very-quiet", "MAIL_KEY": current})
	dana := w.signIn("dana")
	w.expect(strings.Fields(textOf(elements(dana.get(".").root, "nav")[0])), []string{"Overview", "Services", "Approvals", "Members"})
	dana.get(orders).follow("History").follow("prod").shows("the viewer role in web (prod)", "lead")
	dana.get(orders).follow("prod").shows("Production", "become a proposal").review("Value of LOG_LEVEL", "debug", "Value of MAIL_KEY", proposed).hides("very-quiet", current).
		submit("Propose for prod", "reason", "New mailer").submit("Show changes").shows("MAIL_KEY", "Withdraw").hides("very-quiet", current, ">Apply<")
	lead.get("approvals").follow("Proposal for web/orders (prod)").hides("very-quiet").submit("Show changes").shows("very-quiet").hides(current, proposed).
		submit("Reveal MAIL_KEY").shows(proposed).submit("Apply").shows("Applied the proposal")
	w.expect(w.secret("web/orders/prod/config"), fields{"LOG_LEVEL": "debug", "MAIL_KEY": proposed})
	lead.get(orders).follow("History").follow("prod").submit("Show changes").shows("Proposed by dana, applied by lead", "very-quiet").hides(current, proposed).
		follow("Roll back to version 1").save().follow("History").follow("prod").submit("Show changes").shows("Rollback to version 1")

	dana.get(orders).follow("Promote A to prod").review().submit("Propose for prod", "reason", "Missing there")
	lead.get(".").follow("Proposal for web/orders (prod)").submit("Show changes").shows("from dev").submit("Deny", "comment", "Not yet").shows("Denied", "Not yet")
}

func TestMembersEnvironmentsAndPreviews(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lead := w.withService()
	w.addPerson("carl", allow("unused", "read"))
	w.write("secret/data/web/shared/dev/x", fields{"data": fields{"v": w.password}})
	w.write(devVariables, fields{"grant": true, "set": []fields{{"name": "C", "reference": true, "value": "${secret/web/shared/dev/x#v}"}}})
	members := lead.get(".").follow("Members").submit("Set role", "member", "carl", "environments", "dev", "service", "orders", "for", "soon").shows("Enter a duration").
		submit("Set role", "for", "14d").shows("web/shared/dev/x").submit("Give this access").shows("only orders", "expires in 14d")
	w.signIn("carl").get(devEditor).hides("notice bad").save("Value of A", "3").shows("changed A")
	members.follow("Change carl").submit("Set role", "role", "viewer").submit("Give this access").shows("carl is now viewer in dev of orders for").
		follow("Remove carl").submit("Remove member", "service", "orders").shows("Removed 1 role")

	members.submit("Add environment", "environment", "qa").shows("Added qa to 1 service").
		follow("Remove qa").submit("Review the removal").shows("web/orders").submit("Remove qa").shows("Removed qa from 1 service").
		follow("Remove dev").submit("Review the removal").shows("is not empty", "--purge")

	w.write(devVariables+"/previews/pr-42", fields{"set": []fields{{"name": "DB_NAME", "value": w.password}}})
	lead.get(orders).follow("Previews").shows("DB_NAME", "in 7d").hides(w.password)
	lead.get("secrets/show?path=secret/" + ordersDev).follow("Edit").shows("Review changes")
}
