//go:build linux

package web_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestWorkflows uses only the mouse and the keyboard, and checks each result through the API.
func TestWorkflows(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w := newWorld(t, 1).withExampleCompany()
	w.addPerson("admin", allow("*", everything))
	b := w.browser().signIn("admin")
	for _, workflow := range []struct {
		name string
		run  func()
	}{
		{"idle", b.reportsUpdates},
		{"edit", b.revealAndEdit},
		{"import", b.compareAndImport},
		{"policy", b.editPolicy},
		{"certificate", b.issueAndRevoke},
		{"audit", b.followAudit},
		{"phone", b.approveOnAPhone},
		{"two_people", b.twoPeople},
	} {
		t.Run(workflow.name, func(t *testing.T) {
			w.T = t
			workflow.run()
		})
	}
	w.T = t
}

// Input that arrived during an update of the page was lost.
func (b *browser) reportsUpdates() {
	b.click("Secrets").sees("results")
	for what, start := range map[string]string{
		"a search":     `document.querySelector(".search input").dispatchEvent(new Event("input", {bubbles: true})); await new Promise((next) => setTimeout(next))`,
		"a navigation": `location.reload()`,
	} {
		if !await[bool](b, `%s; return document.documentElement.hasAttribute("data-updating")`, start) {
			b.Errorf("the page is idle during %s", what)
		}
	}
	b.click("Overview").sees("What needs attention")
}

func (b *browser) twoPeople() {
	b.click("Findings").click("scripts/refund.py:17").fill("Reason", "A test fixture").press(kb.Enter).sees("Requested the acceptance")
	b.click("Approvals").click("Rotation exception").sees("vendor contract").click("Approve").sees("Approved the exception")
	b.expect(fmt.Sprint(b.read("sys/rotation/why/secret/shop/storefront/prod/search")["state"].(fields)["notes"]), "[exempt]")
	b.click("Sign out").sees("Signed out")

	entry, ended := b.local() // another person, who arrives from another site
	b.open(entry).sees("What needs attention")
	b.click("Accepting a finding").sees("A test fixture").click("Approve").sees("Approved the acceptance")
	b.expect(len(b.callAs(b.operator, "read", "sys/findings", fields{"state": "accepted"})["findings"].([]any)), 1)
	b.breakGlass()
	b.click("Sign out").sees("The CLI is still logged in")
	b.check(<-ended)
}

func (w *world) expect(got, want any) {
	w.Helper()
	if !reflect.DeepEqual(got, want) {
		w.Fatalf("got %#v, want %#v", got, want)
	}
}

func (b *browser) revealAndEdit() {
	before := b.secret(database)
	password := before["password"].(string)
	b.click("Secrets").sees("results").press("/").press("checkout env:prod datab").sees("\n1 result").press(kb.ArrowDown + kb.Enter).sees("Reveal all")
	b.click("Reveal").sees("db.prod")
	b.expect(strings.Contains(b.source(), password), false)

	b.click("Reveal all").sees(password)
	b.expect(await[bool](b, `elapse(29_999); return document.querySelector(".revealed") !== null`), true)
	b.expect(await[int](b, `elapse(30_000); return localStorage.length + sessionStorage.length + document.cookie.length`), 0)
	b.expect(strings.Contains(b.source(), password), false)

	b.click("Copy").sees("Copied").click("Edit").fill("Value of password", "two\nlines")
	b.fill("Name of the new field", "replica").press(kb.Tab).press("v", chromedp.ModifierCtrl).click("Save").sees("Saved version 3")
	b.expect(b.secret(database), fields{"host": before["host"], "replica": before["host"], "username": "checkout", "password": "two\nlines"})

	b.click("Versions").click("Compare with current").sees("Added")
	b.expect(strings.Contains(b.source(), password), false)
	b.click("Roll back").sees("Roll back to version 2").click("Roll back").sees("Saved version 4")
	b.expect(b.secret(database), before)
}

func (b *browser) compareAndImport() {
	b.click("Compare environments").sees("Missing").click("Find identical values").sees("Same as staging")
	b.expect(await[string](b, `return document.querySelector("tbody tr").innerText`), "card-processor › api_key\tDistinct\tSame as prod\tSame as staging")

	// PowerShell writes UTF-16.
	file, text := filepath.Join(b.TempDir(), ".env"), []byte{0xff, 0xfe}
	for _, c := range "# mail\r\nexport HOST=mail\r\nGREETING='grüß $you'\r\n" {
		text = append(text, byte(c), 0)
	}
	b.check(os.WriteFile(file, text, 0o600))
	b.click("Import .env").fill("Path", "secret/mail/env").do(chromedp.SetUploadFiles("input[type=file]", []string{file}))
	b.click("Import").sees("Saved version 1")
	b.expect(b.secret("mail/env"), fields{"HOST": "mail", "GREETING": "grüß $you"})
}

func (b *browser) editPolicy() {
	before, rules := b.read("sys/policies/acl/payments"), allow("secret/data/payments/ledger/*", "read")
	b.press("k", chromedp.ModifierCtrl).press("acce" + kb.Enter).click("Policies").click("payments")
	b.fill("Policy in HCL", rules).click("What if").sees("Would be denied").sees("payments-developer")
	b.expect(b.read("sys/policies/acl/payments"), before)
	b.click("Save").sees("Saved the policy")
	b.expect(b.read("sys/policies/acl/payments")["policy"], rules)
}

func (b *browser) issueAndRevoke() {
	b.click("Certificates").click("Issue certificate").fill("Common name", "new.example.internal").press(kb.Enter).sees("Copy the private key")
	shown := await[[]string](b, `return [...document.querySelectorAll("pre")].map((pre) => pre.textContent)`)
	pair, err := tls.X509KeyPair([]byte(shown[1]), []byte(shown[0]))
	b.check(err)
	b.click("Done").click("new.example.internal").click("Reason").press("s").click("Revoke certificate").sees("Revoked the certificate")
	testwait.Eventually(b.T, func() error {
		crl, err := x509.ParseRevocationList([]byte(b.visitor(b.console(0)).get("/v1/pki/crl").source))
		b.check(err)
		for _, e := range crl.RevokedCertificateEntries {
			if e.SerialNumber.Cmp(pair.Leaf.SerialNumber) == 0 {
				return nil
			}
		}
		return errors.New("the CRL lacks the certificate")
	})
}

func (b *browser) followAudit() {
	b.click("Audit").click("Live").sees("Waiting for requests")
	b.secret("legacy/ftp")
	b.sees("secret/data/legacy/ftp").secret("mail/env")
	b.sees("secret/data/mail/env").sees("secret/data/legacy/ftp")
}

func (b *browser) approveOnAPhone() {
	value, requester := b.secret(guarded)["api_key"].(string), b.requestApproval()
	b.resize(narrow, 700)
	b.click("Approvals").click("Request to read").sees("nightly import").click("Approve").sees("Recorded your decision")
	requester.get(requester.Request.URL.String()).hides(value).submit("Run once").shows(value)
	b.resize(wide, 860)
}

func (b *browser) breakGlass() {
	contractor := b.addPerson("contractor", allow("secret/*", "read"))
	b.click("Break-glass").click("New order").fill("Selector", "entity=contractor").click("rotate").fill("Incident", "INC-1").fill("Reason", "A lost laptop")
	b.click("Preview").sees("would affect").click("Propose order").sees("Proposed the order")
	b.callAs(contractor, "read", "secret/data/legacy/ftp", nil)
	b.click("Approve")
	await[bool](b, `return document.querySelector(".title .badge").innerText === "Done" || fail("not done")`)
	if _, err := contractor.KV("").Get(b.Context(), "legacy/ftp"); err == nil {
		b.Error("the order has left the token valid")
	}
}
