//go:build linux

package web_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/web"
)

const (
	// hostileName can be a segment of a path.
	hostileName = `javascript:x"'><img src=x onerror=alert(1)><xss>{{.}}&lt;`
	hostileText = `</textarea></title><script>alert(1)</script><a href=//x.invalid>` + hostileName
)

func TestTextStaysText(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.addHostileData()
	showing := map[string]bool{}
	v, query := w.asRoot(), url.QueryEscape(hostileText)
	all := v.crawl(4, ".", "audit?kind=event")
	for _, d := range all {
		name := pageName(d.Request.URL.Path)
		showing[name] = showing[name] || strings.Contains(d.text(), hostileName)
	}
	for _, name := range append(strings.Fields(`secrets secrets/show secrets/compare secrets/browse approvals access/policy access/entity access/groups
		access/methods rotation/exception certificates findings findings/show audit breakglass/order mounts`), "") {
		if !showing[name] {
			t.Errorf("the page %q does not show the text as it is", name)
		}
	}
	for _, name := range append(web.Pages(), "sign-in") {
		all = append(all, v.get(name+strings.ReplaceAll("?q=$&path=secret/$&name=$&id=$&by=$&source=$&next=$&method=$", "$", query)))
	}
	secret := v.get("secrets/show?path=secret/" + url.QueryEscape(hostileName) + "/dev")
	all = append(all, secret.submit("Reveal").shows(hostileText), secret.follow("Edit").submit("Save", "Value of the new field", hostileText).shows(hostileText))
	for _, d := range all {
		d.hides("<xss", "<script>", "<img src=x", `href="javascript`, "ZgotmplZ")
		if policy := d.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s has the policy %q", d.Request.URL, policy)
		}
		w.expect(d.Header.Get("Cache-Control"), "no-store")
	}
}

func (w *world) addHostileData() {
	until := time.Now().Add(time.Hour)
	for _, environment := range []string{"dev", "prod"} {
		name := hostileName + "/" + environment
		w.write("secret/data/"+name, fields{"data": fields{hostileText: hostileText}})
		w.write("secret/metadata/"+name, fields{
			"owner": hostileName, "environment": hostileText, "sensitivity": hostileName, "description": hostileText, "expires": until,
			"custom_metadata": fields{hostileName: hostileText},
		})
		w.write("sys/rotation/exceptions/secret/"+name, fields{"reason": hostileText, "expires": until})
	}
	w.write("sys/policies/acl/a", fields{"policy": "# " + hostileText + "\n" + allow("a", "read")})
	w.write("identity/entity", fields{"name": hostileName, "metadata": fields{"note": hostileText}})
	w.write("identity/group", fields{"name": hostileName + "s"})
	w.write("sys/auth/people", fields{"type": "userpass", "description": hostileText})
	w.write("sys/mounts/pki", fields{"type": "pki", "description": hostileText})
	w.write("pki/root/generate/internal", fields{"common_name": hostileName, "key_type": "ec"})
	w.write("sys/findings/sources/repo", fields{"owner": hostileName})
	w.write("sys/findings/report/repo", fields{"kind": "host", "target": hostileText, "findings": []fields{{"class": "password", "place": fields{"path": hostileText}}}})
	w.awaitFindings(1)
	approver := pluck(w.read("sys/certificates")["certificates"], "name")[0]
	w.write("sys/breakglass/settings", fields{"threshold": 1, "approvers": []fields{{"name": approver}}})
	w.write("sys/breakglass/orders", fields{
		"expires": until, "incident": "INC-1", "reason": hostileText, "selector": []string{"owner=" + hostileName}, "actions": []string{"quarantine"},
	})
}

func TestForeignRequestsAreRejected(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/app", fields{"data": fields{"key": "value"}})
	entry, ended := w.local()
	local := w.visitor(entry)
	local.get("secrets").hasStatus(http.StatusForbidden)
	local.get("enter?ticket=guess").hasStatus(http.StatusForbidden)
	local.get(entry).shows("Overview")
	w.visitor(entry).get(entry).hasStatus(http.StatusForbidden).shows("works only once")
	w.visitor("http://127.0.0.1:" + local.resolve("").Port()).get("/ui/").hasStatus(http.StatusMisdirectedRequest)

	for _, v := range []*visitor{local, w.asRoot()} {
		form := v.get("secrets/delete?path=secret/app&do=delete")
		for _, header := range []http.Header{
			{"Origin": {"https://other.invalid"}},
			{"Origin": {"null"}},
			{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Dest": {"document"}},
			{"Sec-Fetch-Site": {"same-site"}},
		} {
			v.header = header
			form.submit("Delete").hasStatus(http.StatusForbidden)
		}
		v.header = http.Header{"Host": {"other.invalid"}}
		form.submit("Delete").hasStatus(http.StatusMisdirectedRequest)
		v.header = http.Header{}
	}
	api := w.asRoot().get("/v1/secret/data/app").hasStatus(http.StatusForbidden)
	w.expect(api.Header.Get("X-Content-Type-Options")+" "+api.Header.Get("Content-Security-Policy"), "nosniff sandbox; default-src 'none'")
	w.visitor(w.console(0)).get("sign-in?method=token&next=../v1/sys/health").submit("Sign in", "token", w.RootToken).shows("Overview")
	for _, path := range []string{"sys/rekey/update", "sys/share/verify", "sys/generate-root/update", "sys/namespaces-unseal/a"} {
		local.get("mounts/form?verb=write&path=" + path).hasStatus(http.StatusNotFound) // these take key shares
	}

	local.get(".").submit("Sign out")
	w.check(<-ended)
	w.expect(w.secret("app"), fields{"key": "value"})
}

func TestSessionSurvivesAFailover(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.addPerson("ann", allow("secret/*", everything))
	w.visitor(w.console(0)).get("sign-in").submit("Sign in", "username", "ann", "password", "a wrong one").hides("a wrong one", "Overview")
	cookie := w.visitor(w.console(0)).get("sign-in").submit("Sign in", "username", "ann", "password", w.password).Cookies()[0]
	if !strings.HasPrefix(cookie.Name, "__Host-") || !cookie.HttpOnly || !cookie.Secure || cookie.SameSite != http.SameSiteStrictMode {
		t.Errorf("the cookie %s is not protected", cookie.Name)
	}
	at := func(node int) *visitor { // as behind a load balancer
		v := w.visitor(w.console(node))
		v.client.Jar.SetCookies(v.resolve("."), []*http.Cookie{cookie})
		return v
	}
	w.StopNode(0)
	testwait.Eventually(t, func() error {
		if d := at(1).get("secrets"); !strings.Contains(d.text(), "No secrets yet") {
			return errors.New(d.text())
		}
		return nil
	})
	at(2).get(".").submit("Sign out").shows("Signed out.")
	at(1).get("secrets").shows("Sign in")

	w.visitor(w.console(1)).withToken(w.RootToken).get(".").submit("Sign out").shows("not revoked")
	w.callAs(w.withToken(w.RootToken), "read", "sys/mounts", nil)
}
