//go:build linux

package web_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// layers is the model of one environment: the values of each layer, in order of precedence. URL
// refers to HOST in every layer that stores references.
type layers []struct {
	origin string
	values map[string]string
}

func randomLayers(random *rand.Rand, sets []string) (all layers) {
	for _, origin := range append([]string{"override", "preview", "service"}, sets...) {
		values := map[string]string{strings.ToUpper(strings.ReplaceAll(origin, "/", "_")) + "_NAME": "set"}
		for _, name := range []string{"HOST", "API_KEY", "LOG_LEVEL"} {
			if random.IntN(2) == 0 {
				values[name] = fmt.Sprint("v", random.IntN(1000))
			}
		}
		if isStored := len(all) >= 2; isStored && values["HOST"] != "" && random.IntN(2) == 0 {
			values["URL"] = "http://${HOST}/" + origin
		}
		all = append(all, layers{{origin, values}}...)
	}
	return all
}

func (l layers) merged() (values, origins map[string]string) {
	values, origins = map[string]string{}, map[string]string{}
	for _, layer := range slices.Backward(l) {
		for name, value := range layer.values {
			values[name], origins[name] = value, layer.origin
		}
	}
	if url, has := values["URL"]; has {
		values["URL"] = strings.Replace(url, "${HOST}", values["HOST"], 1)
	}
	return values, origins
}

func (l layers) store(lead *company.User, service string) {
	for _, layer := range slices.Backward(l) {
		flags := map[string][]string{"override": {"--service", service, "--local"}, "preview": {"--service", service, "--preview", "pr"}, "service": {"--service", service}}[layer.origin]
		if flags == nil {
			lead.Run("env", "init", "--shared", layer.origin, "--env", "dev")
			flags = []string{"--service", layer.origin}
		}
		args := slices.Concat([]string{"env", "set", "--yes"}, flags)
		var literals []string
		for name, value := range layer.values {
			if name != "URL" {
				literals = append(literals, name+"="+value)
			}
		}
		lead.Run(slices.Concat(args, literals)...)
		if url := layer.values["URL"]; url != "" {
			lead.Run(append(args, "--ref", "URL="+url)...)
		}
	}
	lead.Run("env", "include", "--yes", "--service", service, l[3].origin, l[4].origin)
}

// shownOrigins returns the origin of each variable in the grid, or in the editor.
func (d *document) shownOrigins() map[string]string {
	origins, from := map[string]string{}, regexp.MustCompile(`From (web/\w+)`)
	add := func(name, text string) {
		origins[name] = "service"
		if from.MatchString(text) {
			origins[name] = from.FindStringSubmatch(text)[1]
		}
	}
	for i, name := range d.column("Variable") {
		if !strings.Contains(name, "/") {
			add(name, d.column("dev")[i])
		}
	}
	for _, n := range elements(d.root, "li", "input") {
		if name := attribute(n, "data-name"); name != "" {
			add(name, textOf(n))
		} else if strings.HasPrefix(attribute(n, "name"), "name.") && attribute(n, "value") != "" {
			add(attribute(n, "value"), "")
		}
	}
	return origins
}

func TestEveryClientShowsTheSameEnvironment(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	w := &world{T: t, Cluster: new(devcluster.Cluster)}
	ui := c.Lead.Start("ui", "--no-browser")
	ui.Await(".localhost:")
	link := regexp.MustCompile(`http://\S+`).FindString(ui.Output())
	v := w.visitor(link)
	v.base = v.get(link).Request.URL.String()
	decode := func(into any, args ...string) {
		w.check(json.Unmarshal([]byte(c.Lead.Run(append(args, "-o", "json")...)), into))
	}
	rounds := 60
	if testsize.Short() {
		rounds = 4
	}
	for seed := range rounds {
		service := fmt.Sprint("web/service", seed)
		l := randomLayers(rand.New(rand.NewPCG(uint64(seed), 0)), []string{fmt.Sprint("web/z", seed), fmt.Sprint("web/a", seed)})
		c.Lead.Run("app", "create", service, "--env", "dev")
		l.store(c.Lead, service)
		t.Log(l)

		values, origins := l.merged()
		flags := []string{"--service", service, "--preview", "pr"}
		received := map[string]string{}
		for line := range strings.Lines(c.Lead.Run(slices.Concat([]string{"run", "--on-change", "ignore"}, flags, []string{"--", "env"})...)) {
			if name, value, _ := strings.Cut(strings.TrimSpace(line), "="); values[name] != "" || slices.Contains([]string{"HOST", "API_KEY", "LOG_LEVEL", "URL"}, name) {
				received[name] = value
			}
		}
		var got, exported map[string]string
		decode(&got, append([]string{"env", "get", "*"}, flags...)...)
		decode(&exported, append([]string{"env", "export", "--local"}, flags...)...)
		w.expect([]any{received, got, exported}, []any{values, values, values})
		for _, show := range []string{"--show=false", "--show"} {
			var rows []struct{ Name, Origin string }
			decode(&rows, append([]string{"env", "list", show}, flags...)...)
			listed := map[string]string{}
			for _, row := range rows {
				listed[row.Name] = row.Origin
			}
			w.expect(listed, origins)
		}

		_, origins = l[2:].merged() // a browser has neither overrides nor a preview
		grid := v.get("services/show?service=" + service)
		editor := grid.follow("dev")
		w.expect([]any{grid.shownOrigins(), editor.shownOrigins()}, []any{origins, maps.Clone(origins)})
		editor.review("file", grid.follow("Download").submit(fmt.Sprintf("Download service%d.dev.env", seed)).source, "incomplete", skipOption).shows("Nothing changes")
	}
}

func TestSetsAndActivityInTheBrowser(t *testing.T) {
	t.Parallel()
	needChromium(t)
	const markup = "<img src=x onerror=alert(1)>"
	w := newWorld(t, 1)
	lead := w.withService()
	w.addPerson("dana", allow("unused", "read"))
	lead.get("members").submit("Set role", "member", "dana", "environments", "dev")
	as := w.withToken(w.tokens["lead"])
	write := func(path string, in fields) { w.callAs(as, "write", path, in) }
	write("sys/services/web/common", fields{"shared": true})
	write("sys/variables/web/common/dev", fields{"set": []fields{{"name": "MAIL_KEY", "value": w.password}, {"name": "SITE_NAME", "value": markup}}})
	write("sys/variables/web/common/dev/annotate", fields{"variable": "SITE_NAME", "note": markup, "declared": "setting"})
	write(devVariables, fields{"include": []string{"web/common"}, "grant": true})
	write(devVariables+"/previews/pr-1", fields{"set": []fields{{"name": "A", "value": "2"}}})
	write("sys/apps/web/orders/dev/tokens", fields{"name": "hosting"})
	w.callAs(as, "delete", "sys/apps/web/orders/dev/tokens/hosting", nil)
	write("sys/apps/web/orders/dev/identities/ci", fields{"identity": "cert"})
	write("sys/variables/web/orders/prod", fields{"set": []fields{{"name": "PAY_KEY", "value": w.password + "x"}}})
	write("sys/variables/web/orders/prod/leaked", fields{"names": []string{"PAY_KEY"}})
	write("secret/data/web/orders/dev/sentry", fields{"data": fields{"v": "1"}})

	b := w.browser()
	b.signIn("lead").sees("staging · not used").sees("prod · leaked").sees("--method userpass username=lead")
	b.expect(await[[]string](b, `return [...document.querySelectorAll(".items a.badge:not(.neutral), .items a.production")].map((a) => a.innerText)`), []string{"prod · leaked"})
	b.click("web/orders").sees("From web/common").sees(markup).sees("not used")
	// The invisible buttons of an unused column wrapped, which doubled the height of each row.
	b.expect(await[bool](b, `const [promote, add] = document.querySelector("td.unused").querySelectorAll(".button");
		const [first, last, cell] = [promote, add, add.closest("td")].map((e) => e.getBoundingClientRect());
		return first.top === last.top && last.right <= cell.right`), true)
	b.click("dev").sees("From web/common").sees(markup)
	b.expect(strings.Contains(b.source(), w.password) || strings.Contains(b.source(), "<img src=\"x\""), false)
	b.click("Override MAIL_KEY").press("own").click("Review changes").sees("conclave env unset MAIL_KEY --service web/orders --env dev").click("Save to dev").sees("Overrides web/common")
	b.click("Edit in set SITE_NAME in dev").fill("Value of SITE_NAME", "Shop").click("Review changes").sees("web/orders (dev), whose programs restart").click("Save to dev")

	b.open(w.console(0) + "services/team/activity?team=web")
	for _, sentence := range []string{
		"changed SITE_NAME in web/common (dev)", "added MAIL_KEY in web/orders (dev)", "included web/common in web/orders (dev)", "gave userpass:dana the developer role in dev", "created the service token hosting for web/orders (dev)",
		"marked PAY_KEY in web/orders (prod) as leaked", "changed the preview pr-1 of web/orders (dev)", "changed the secret sentry of web/orders (dev)",
	} {
		b.sees(sentence)
	}
	text := await[string](b, `return document.querySelector(".items").innerText`)
	b.expect(regexp.MustCompile(`sys/|secret/|/config|team\.web|[0-9a-f]{12}|\w+/\w+/\w+`).FindString(text), "")
	w.signIn("dana").get("services/team/activity?team=web").shows("MAIL_KEY").hides("PAY_KEY")
}
