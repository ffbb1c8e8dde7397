//go:build linux

package web_test

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/web"
)

var screenshots = flag.String("screenshots", "", "save a screenshot of every page in this directory, in place of the accessibility check")

// maxWeight is the limit for a page with its stylesheet, scripts and images, without compression.
const maxWeight = 150_000

// tour is where a crawl starts, so that it visits the most telling example of each page.
var tour = []string{
	".", "secrets?q=checkout", "rotation", "audit?path=secret/legacy", "jump?q=checkout", "secrets/compare?path=secret/payments/checkout", "secrets/show?path=secret/" + database,
	"secrets/browse?path=secret/" + checkout + "prod", "access/policy?name=payments-leads", "mounts/show?path=auth/userpass",
	"services/show?service=shop/storefront", "services/variable?service=shop/storefront&env=dev&key=DATABASE_URL",
	"mounts/form?verb=write&path=transit/keys/releases/config", "mounts/object?path=transit/keys/releases",
}

func TestEveryPage(t *testing.T) {
	t.Parallel()
	needChromium(t)
	nodes := 1
	if *screenshots != "" {
		nodes = 3
	}
	w := newWorld(t, nodes).withExampleCompany()
	w.addPerson("admin", allow("*", everything))
	w.requestApproval()
	w.requestAccessException("admin")
	w.write("sys/access/reviews", fields{"owner": "shop", "reviewers": "entity:admin"})
	w.write("sys/variables/shop/storefront/dev/previews/pr-42", fields{"set": []fields{{"name": "DB_NAME", "value": "pr42"}}})
	w.write("sys/apps/shop/storefront/dev/tokens", fields{"name": "hosting"})
	w.write("sys/services/shop/common", fields{"shared": true})
	for _, environment := range []string{"dev", "staging", "prod"} {
		for _, v := range []fields{{"name": "MAIL_HOST", "value": "mail.example.com"}, {"name": "MAIL_KEY", "value": w.password + environment}} {
			w.write("sys/variables/shop/common/"+environment, fields{"set": []fields{v}, "sensitivity": "high"})
		}
		w.write("sys/variables/shop/storefront/"+environment, fields{"include": []string{"shop/common"}, "grant": true})
	}
	w.write("sys/variables/shop/storefront/dev/annotate", fields{"variable": "WEBHOOK_SECRET", "note": "Payment dashboard, Webhooks"})
	b := w.inspector()
	b.open(w.console(0))
	b.inspect("sign-in")
	b.click("Token").press(w.tokens["admin"] + kb.Enter).sees("What needs attention")
	missing := web.Pages()
	// Only an order in force links to these pages.
	order := w.read("sys/breakglass/orders")["orders"].([]any)[0].(fields)["statement"].(fields)["id"].(string)
	for _, d := range w.signIn("admin").crawl(1, slices.Concat(tour, []string{"breakglass/lift?id=" + order, "breakglass/accept?id=" + order})...) {
		name := pageName(d.hasStatus(http.StatusOK).hides("notice bad").Request.URL.Path)
		missing = slices.DeleteFunc(missing, func(page string) bool { return page == name })
		b.open(d.Request.URL.String())
		b.inspect(cmp.Or(strings.ReplaceAll(name, "/", "-"), "overview"))
	}
	if len(missing) > 0 {
		t.Errorf("no link leads to %q", missing)
	}
	b.inspectStates()
}

// inspectStates covers what only an action shows.
func (b inspector) inspectStates() {
	base := b.console(0)
	b.open(base + "services/show?service=shop/storefront").click("Compare values").sees("Different")
	b.inspect("state-grid-compared")
	b.click("Reveal DATABASE_URL in dev").sees("postgres://")
	b.inspect("state-grid-revealed")
	b.open(base+"services/variable?service=shop/storefront&env=prod").fill("Value of METRICS_URL", "https://stats.example.com").click("Delete DATABASE_URL").click("Review changes").sees("Save to prod")
	b.inspect("state-review")
	b.click("Save to prod").sees("removed DATABASE_URL")
	b.addPerson("dana", allow("unused", "read"))
	b.write("sys/teams/shop/add-limited", fields{"member": "dana", "role": "developer", "environments": "dev", "service": "storefront", "ttl_seconds": 86400})
	b.write("sys/teams/shop/add", fields{"member": "admin", "role": "developer", "environments": "dev,staging,prod"})
	proposal := b.world.signIn("dana").get("services/variable?service=shop/storefront&env=prod").
		review("Value of METRICS_URL", "https://new.example.com", newName, "SMS_KEY", newValue, b.password).submit("Propose for prod", "reason", "New mailer")
	b.open(proposal.Request.URL.String()).sees("SMS_KEY")
	b.inspect("state-proposal")
	b.click("Apply").sees("Applied the proposal").open(base + "services/team?team=shop")
	b.inspect("state-limited")
	b.open(base + "services/inspect?service=shop/storefront&env=dev&key=DATABASE_URL").click("Show history and readers").sees("Stored in")
	b.inspect("state-variable")
	b.open(base + "services/show?service=shop/storefront").click("Identities").click("default").click("Show snippet").sees("Snippet for")
	b.inspect("state-snippet")
	b.open(base + "services/team?team=shop").click("Remove shop-developer").click("Remove member").sees("What remains")
	b.inspect("state-removal")
	b.open(base+"account/mfa").fill("Current password", b.password).click("Continue").sees("Recovery codes")
	b.inspect("state-mfa")
	b.open(base + "secrets/compare?path=secret/payments/checkout").click("Find identical values").sees("Same as")
	b.inspect("state-compared")
	b.open(base + "secrets/show?path=secret/" + database).click("Reveal").sees("db.prod")
	b.inspect("state-revealed")
	b.open(base+"access/policy?name=payments").fill("Policy in HCL", allow("secret/a", "read", "secret/b", "raed")).click("Save").sees("line 2")
	b.inspect("state-policy-error")
	b.fill("Policy in HCL", allow("secret/a", "read")).click("What if").sees("Would be denied")
	b.inspect("state-what-if")
	b.open(base+"breakglass/new").fill("Selector", "owner=payments\nenvironment=prod").click("Preview").sees("would affect")
	b.inspect("state-plan")
	b.open(base)
	b.press("k", chromedp.ModifierCtrl).press("ledger").sees("payments/ledger/dev/")
	b.inspect("state-palette")
	b.seal()
	b.open(base).sees("0 of 3 key shares")
	b.inspect("state-sealed")
}

func (w *world) seal() {
	v := w.asRoot()
	w.write("sys/seal", nil)
	testwait.Eventually(w.T, func() error {
		if !strings.Contains(v.get(".").source, "key shares") {
			return errors.New("the node is not sealed")
		}
		return nil
	})
}

type inspector struct {
	*browser
	axe string
}

func (w *world) inspector() inspector {
	needChromium(w.T)
	axe, err := os.ReadFile("node_modules/axe-core/axe.min.js")
	if err != nil {
		w.Skip("needs axe-core (run npm ci --ignore-scripts in web)")
	}
	return inspector{w.browser(), string(axe)}
}

// inspect checks the page's accessibility, weight and layout. It ends wide and light.
func (b inspector) inspect(name string) {
	b.Helper()
	if *screenshots == "" {
		b.do(chromedp.Evaluate[chromedp.Void](b.axe))
	}
	await[bool](b.browser, `document.querySelector("main").removeAttribute("data-poll"); scrollTo(0, 0); return true`)
	for _, width := range []int64{narrow, wide} {
		b.resize(width, 860)
		b.checkLayout(fmt.Sprintf("%s (%d)", name, width))
		for _, theme := range []string{"dark", "light"} {
			if !testsize.Short() || *screenshots != "" || (theme == "dark") == (width == narrow) {
				b.prefer(theme)
				b.save(fmt.Sprintf("%s.%s.%d", name, theme, width), chromedp.FullScreenshot(100))
				b.checkAccessibility(fmt.Sprintf("%s (%s, %d)", name, theme, width))
			}
		}
	}
	weight := await[int](b.browser, `return performance.getEntries().filter((e) => e.initiatorType !== "fetch").reduce((sum, e) => sum + (e.decodedBodySize ?? 0), 0)`)
	if weight == 0 || weight > maxWeight {
		b.Errorf("%s weighs %d bytes", name, weight)
	}
}

func (b inspector) checkAccessibility(name string) {
	if *screenshots != "" {
		return
	}
	for _, violation := range await[[]string](b.browser, `return axe.run({resultTypes: ["violations"], preload: false}).then((result) => result.violations
		.filter((v) => ["serious", "critical"].includes(v.impact)).map((v) => v.id + ": " + v.nodes[0].html + v.nodes[0].failureSummary))`) {
		b.Errorf("%s: %s", name, violation)
	}
}

func (b inspector) save(name string, capture chromedp.Action[[]byte]) {
	if *screenshots == "" {
		return
	}
	image, err := chromedp.Run(b.ctx, capture)
	b.check(errors.Join(err, os.MkdirAll(*screenshots, 0o755), os.WriteFile(filepath.Join(*screenshots, name+".png"), image, 0o644)))
}
