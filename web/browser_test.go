//go:build linux

package web_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	cdpinput "github.com/chromedp/cdproto/input"
	cdplog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	cdpruntime "github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// browser is Chromium. Its test fails if a page violates the CSP, throws, or requests anything from
// another host.
type browser struct {
	*world
	ctx context.Context

	mu       sync.Mutex
	problems []string
}

func needChromium(t *testing.T) {
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("needs chromium (Debian package chromium)")
	}
}

// browser resolves no names, so it reaches only the test's servers.
func (w *world) browser(otherOrigins ...string) *browser {
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath("chromium"), chromedp.DisableGPU, chromedp.WSURLReadTimeout(2*time.Minute),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.Flag("no-proxy-server", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("font-render-hinting", "none"), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE *.localhost"))
	if w.authority == nil {
		options = append(options, chromedp.IgnoreCertErrors)
	} else {
		node, _ := url.Parse(w.Vault[0])
		options = append(options, chromedp.Env("HOME="+w.trustingHome()), chromedp.Flag("host-resolver-rules", "MAP "+fixedHost+" "+node.Hostname()+", MAP * ~NOTFOUND, EXCLUDE 127.*"))
		otherOrigins = append(otherOrigins, fixedURL)
	}
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	b := &browser{world: w}
	ctx, closeTab := chromedp.NewContext(allocator, chromedp.WithListener(func(event any) { b.observe(event, otherOrigins) }))
	b.ctx = ctx
	w.Cleanup(func() {
		closeTab()
		stop()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, problem := range b.problems {
			w.Error(problem)
		}
	})
	b.check(chromedp.Do(b.ctx, chromedp.EmulateViewport(wide, 860)))
	_, err := chromedp.Call(b.ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: holdLongTimers})
	b.check(err)
	return b
}

// trustingHome returns a home directory whose browsers trust the world's CA.
func (w *world) trustingHome() string {
	if _, err := exec.LookPath("certutil"); err != nil {
		w.Skip("needs certutil (Debian package libnss3-tools)")
	}
	home := w.TempDir()
	database := filepath.Join(home, ".pki", "nssdb")
	w.check(os.MkdirAll(database, 0o700))
	for _, args := range [][]string{{"-N", "--empty-password"}, {"-A", "-a", "-n", "company", "-t", "C,,"}} {
		x := exec.Command("certutil", append(args, "-d", "sql:"+database)...)
		x.Stdin = strings.NewReader(w.authority.PEM())
		w.check(x.Run())
	}
	return home
}

// holdLongTimers keeps toasts and revealed values on the page, however slow a test is. A timer that
// is longer than the poll interval fires only when the test calls elapse.
const holdLongTimers = `{
	const set = setTimeout, clear = clearTimeout, held = new Map();
	let last = 0;
	window.setTimeout = (f, ms, ...args) => ms > 2000 ? (held.set(--last, {f, ms}), last) : set(f, ms, ...args);
	window.clearTimeout = (id) => held.delete(id) || clear(id);
	window.elapse = (ms) => held.forEach((timer, id) => timer.ms <= ms && held.delete(id) && timer.f());
}`

// resize returns once the page has the new width.
func (b *browser) resize(width, height int64) {
	b.Helper()
	b.do(chromedp.EmulateViewport(width, height))
	await[bool](b, `return innerWidth === %d || fail("the old width")`, width)
}

const wide, narrow = 1280, 380

var localOrigin = regexp.MustCompile(`^(data:|blob:|file:|http://\w+\.localhost:)`)

func (b *browser) observe(event any, otherOrigins []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *cdpruntime.EventExceptionThrown:
		b.problems = append(b.problems, fmt.Sprintf("a script failed: %+v", e.ExceptionDetails.Exception))
	case *cdplog.EventEntryAdded:
		if e.Entry.Source == "security" && e.Entry.Level == "error" {
			b.problems = append(b.problems, e.Entry.Text)
		}
	case *network.EventRequestWillBeSent:
		isAt := func(origin string) bool { return strings.HasPrefix(e.Request.URL, origin+"/") }
		if !localOrigin.MatchString(e.Request.URL) && !slices.ContainsFunc(slices.Concat(otherOrigins, b.Vault), isAt) {
			b.problems = append(b.problems, "a page requested "+e.Request.URL)
		}
	}
}

// do performs an action on an idle page.
func (b *browser) do(action chromedp.Action[chromedp.Void]) {
	b.Helper()
	b.awaitIdle()
	b.check(chromedp.Do(b.ctx, action))
}

// await runs the body of a function on an idle page, again and again until it does not throw. The
// browser delivers a resize and moves the focus only with a frame, so await first waits for one.
func await[T any](b *browser, format string, args ...any) (result T) {
	b.Helper()
	script := `(async () => {
		const fail = (what) => { throw new Error(what + " in " + location + ": " + document.body?.innerText); };
		const idle = () => document.readyState === "complete" && !document.documentElement.hasAttribute("data-updating") || fail("an update");
		const frame = () => idle() && new Promise(requestAnimationFrame).then(idle);
		await frame();
		` + fmt.Sprintf(format, args...) + "})()"
	testwait.Eventually(b.T, func() (err error) {
		result, err = chromedp.Run(b.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
		return err
	})
	return result
}

func (b *browser) awaitIdle() {
	b.Helper()
	await[bool](b, `return true`)
}

// open marks the current page itself, because it may belong to another site.
func (b *browser) open(address string) *browser {
	b.Helper()
	await[string](b, `document.documentElement.setAttribute("data-updating", ""); return location.href = %q`, address)
	b.awaitIdle()
	return b
}

func (b *browser) sees(text string) *browser {
	b.Helper()
	await[bool](b, `return document.body.innerText.includes(%[1]q) || fail("no " + %[1]q)`, text)
	return b
}

func (b *browser) source() string {
	return await[string](b, `return document.documentElement.outerHTML`)
}

// click presses the mouse on the first control with a text or label, preferably in the main part.
// The page does not poll until the click arrives, so the control stays where it was found.
func (b *browser) click(text string) *browser {
	b.Helper()
	at := await[[2]float64](b, `
		const controls = ":is(a, button, label, summary, [aria-label]:not(nav))";
		const control = [...document.querySelectorAll("main " + controls), ...document.querySelectorAll(controls)]
			.find((c) => c.checkVisibility() && (c.innerText?.trim() === %[1]q || c.ariaLabel === %[1]q)) ?? fail("no control " + %[1]q);
		control.scrollIntoView({block: "center"});
		await frame();
		const box = control.getClientRects()[0] ?? fail("a replaced control " + %[1]q);
		const main = document.querySelector("main[data-poll]"), poll = main?.dataset.poll;
		main?.removeAttribute("data-poll");
		addEventListener("click", () => main?.setAttribute("data-poll", poll), {capture: true, once: true});
		return [box.x + box.width / 2, box.y + box.height / 2]`, text)
	b.check(chromedp.Do(b.ctx, chromedp.MouseClickXY(at[0], at[1])))
	return b
}

func (b *browser) press(keys string, modifiers ...chromedp.Modifier) *browser {
	b.Helper()
	b.do(chromedp.KeyEvent(keys, chromedp.KeyModifiers(modifiers...)))
	return b
}

// down presses a key whose default action a script prevents. press would type its character anyway.
func (b *browser) down(key string, modifiers ...chromedp.Modifier) *browser {
	b.Helper()
	b.awaitIdle()
	k := kb.Keys[rune(key[0])]
	event := cdpinput.DispatchKeyEventParams{Type: "keyDown", Key: k.Key, Code: k.Code, Text: k.Text, WindowsVirtualKeyCode: k.Windows}
	for _, m := range modifiers {
		event.Modifiers |= int64(m)
	}
	_, err := chromedp.Call(b.ctx, cdpinput.DispatchKeyEvent, event)
	b.check(err)
	return b
}

// fill replaces the text of a field, as a paste does.
func (b *browser) fill(label, text string) *browser {
	b.Helper()
	b.click(label).press("a", chromedp.ModifierCtrl).awaitIdle()
	_, err := chromedp.Call(b.ctx, cdpinput.InsertText, cdpinput.InsertTextParams{Text: text})
	b.check(err)
	return b
}

func (b *browser) signIn(name string) *browser {
	b.Helper()
	return b.open(b.console(0)).fill("Username", name).press(kb.Tab + b.password + kb.Enter).sees("What needs attention")
}

func (b *browser) prefer(theme string) {
	feature := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: theme}
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{feature}})
	b.check(err)
}
