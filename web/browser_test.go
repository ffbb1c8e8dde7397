//go:build linux

package web_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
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
	cdpruntime "github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/conclave-secrets/conclave/internal/testwait"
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
		chromedp.ExecPath("chromium"), chromedp.IgnoreCertErrors, chromedp.DisableGPU, chromedp.WSURLReadTimeout(2*time.Minute),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.Flag("no-proxy-server", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("font-render-hinting", "none"), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE *.localhost"))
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
	b.do(chromedp.EmulateViewport(wide, 860))
	return b
}

// resize returns once the page has the new width.
func (b *browser) resize(width, height int64) {
	b.Helper()
	b.do(chromedp.EmulateViewport(width, height))
	await[bool](b, `innerWidth === %d || fail("the old width")`, width)
}

const wide, narrow = 1360, 380

var localOrigin = regexp.MustCompile(`^(data:|file:|http://\w+\.localhost:)`)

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

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.Helper()
	b.check(chromedp.Do(b.ctx, steps...))
}

// await evaluates an expression until it no longer throws on a page that is at rest.
func await[T any](b *browser, format string, args ...any) (result T) {
	b.Helper()
	script := `{
		const fail = (what) => { throw new Error(what + " in " + location + ": " + document.body?.innerText); };
		if (document.readyState !== "complete" || window.leaving || document.querySelector("[aria-busy]")) fail("busy");
		navigation.onnavigate = (event) => { window.leaving = !event.destination.sameDocument; };
		` + fmt.Sprintf(format, args...) + "}"
	testwait.Eventually(b.T, func() (err error) {
		result, err = chromedp.Run(b.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
		return err
	})
	return result
}

func (b *browser) open(address string) *browser {
	b.Helper()
	await[string](b, `window.leaving = true; location.href = %q`, address)
	return b.sees("")
}

func (b *browser) sees(text string) *browser {
	b.Helper()
	await[bool](b, `document.body.innerText.includes(%[1]q) || fail("no " + %[1]q)`, text)
	return b
}

func (b *browser) source() string { return await[string](b, `document.documentElement.outerHTML`) }

// click presses the mouse on the first control with a text or label, preferably in the main part.
// It waits until the control stands still: the handlers of a resize run only in the next frame.
func (b *browser) click(text string) *browser {
	b.Helper()
	at := await[[2]float64](b, `
		const controls = ":is(a, button, label, summary, [aria-label])";
		const control = [...document.querySelectorAll("main " + controls), ...document.querySelectorAll(controls)]
			.find((c) => c.checkVisibility() && (c.innerText?.trim() === %[1]q || c.ariaLabel === %[1]q)) ?? fail("no control " + %[1]q);
		control.scrollIntoView({block: "center"});
		const center = () => { const [box] = control.getClientRects(); return [box.x + box.width / 2, box.y + box.height / 2]; };
		const before = center();
		new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))
			.then(() => !window.leaving && String(center()) === String(before) ? before : fail(%[1]q + " has moved"))`, text)
	b.do(chromedp.MouseClickXY(at[0], at[1]))
	return b
}

func (b *browser) press(keys string, modifiers ...chromedp.Modifier) *browser {
	b.Helper()
	b.do(chromedp.KeyEvent(keys, chromedp.KeyModifiers(modifiers...)))
	return b
}

// fill replaces the text of a field, as a paste does.
func (b *browser) fill(label, text string) *browser {
	b.Helper()
	b.click(label).press("a", chromedp.ModifierCtrl)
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
