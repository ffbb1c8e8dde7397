//go:build linux

package web_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// checkLayout reports what does not fit the window or its card.
func (b inspector) checkLayout(name string) {
	b.Helper()
	for _, problem := range await[[]string](b.browser, `
		const problems = [], page = document.documentElement;
		if (page.scrollWidth > innerWidth) problems.push("the page is " + page.scrollWidth + " pixels wide");
		for (const card of document.querySelectorAll("main .card")) {
			if (card.scrollWidth > card.clientWidth + 1) problems.push("a card overflows: " + card.innerText.slice(0, 60));
		}
		for (const button of document.querySelectorAll("main .button")) {
			const box = button.getBoundingClientRect(), around = (button.closest("td, .card") ?? page).getBoundingClientRect();
			const isClipped = box.left < around.left - 1 || box.right > around.right + 1 || button.scrollWidth > button.clientWidth + 1;
			if (button.checkVisibility() && isClipped) problems.push("a button is clipped: " + button.innerText);
		}
		for (const name of document.querySelectorAll("main .leaf")) {
			if (name.innerText.length > 3 && name.checkVisibility() && name.offsetWidth < 24) problems.push("a name is squeezed: " + name.innerText);
		}
		return problems`) {
		b.Errorf("%s: %s", name, problem)
	}
}

// TestLayoutForEachRole has long names and four environments.
func TestLayoutForEachRole(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	b, ada, base := w.inspector(), w.withTeam(), w.console(0)
	signIn := func(name string) {
		b.open(base + "sign-in?method=token").press(w.tokens[name] + kb.Enter).sees("What needs attention")
	}
	visit := func(role string, pages ...string) {
		for i, page := range pages {
			b.open(base + page)
			b.inspect(fmt.Sprintf("%s-%02d-%s", role, i, strings.ReplaceAll(pageName(page), "/", "-")))
		}
	}
	signIn("ada")
	b.open(base + shop).do(chromedp.EmulateViewport(wide, 640, chromedp.EmulateScale(1.5)))
	b.save("readme", chromedp.CaptureScreenshot())

	const longName = "maximiliane.von-hohenzollern-sigmaringen.contractor.example"
	w.addPerson(longName, "")
	w.callAs(ada, "write", "sys/teams/web/add-environment", fields{"environment": "customer-acceptance"})
	w.callAs(ada, "write", "sys/teams/web/add-limited", fields{
		"member": longName, "role": "developer", "environments": "dev,staging,prod,customer-acceptance", "service": "shop", "ttl_seconds": 86400,
	})
	for _, environment := range []string{"dev", "customer-acceptance"} {
		w.callAs(ada, "write", "sys/variables/web/shop/"+environment, fields{"set": []fields{{"name": "PAYMENT_PROVIDER_WEBHOOK_SIGNING_SECRET_FOR_EUROPE", "value": w.password}}})
	}
	proposal := w.addTeamHistory(ada)
	visit("admin", ".", shop, "members", "services/tokens?"+shopDev, "services/identities?"+shopDev, "services/readers?"+shopDev, "services/promote?service=web/shop&from=dev&env=prod&all=1")
	b.open(proposal).fill("Comment", "Which account?").click("Reveal STRIPE_KEY")
	b.expect(await[string](b.browser, `return document.querySelector(".revealed") ? document.querySelector("textarea").value : fail("no value")`), "Which account?")
	b.inspect("admin-proposal")
	b.open(base+shop).resize(narrow, 800)
	if top := await[float64](b.browser, `return document.querySelector(".grid td").getBoundingClientRect().top`); top > 400 {
		t.Errorf("on a phone, the first variable starts at %v of 800 pixels", top)
	}
	b.resize(wide, 860)

	signIn("ben")
	visit("developer", shop, "services", "services/variable?"+shopDev, "approvals", "account")
	b.open(base + "services/inspect?" + shopDev + "&key=SESSION_KEY").click("Show history and readers").sees("Where the value is")
	b.inspect("developer-variable")

	w.addPerson("olga", allow("*", everything))
	w.addOverdue("db")
	w.write("sys/policies/acl/contractors", fields{"policy": allow("secret/a", "read")})
	w.callAs(w.operator, "delete", "sys/policies/acl/contractors", nil)
	review := w.write("sys/access/reviews", fields{"owner": "web", "reviewers": "olga"})["id"].(string)
	signIn("olga")
	visit("operator", ".", "members", "access/policies", "access/review/new", "access/review?id="+review, "audit?path=secret/web/*&incident=INC-1", "rotation/show?path=secret/old/db")

	b.open(base+"services/variable?"+shopDev).fill("Value of PORT", "4000")
	b.seal()
	b.click("Review changes").sees("Nothing was saved, because Conclave is sealed")
}
