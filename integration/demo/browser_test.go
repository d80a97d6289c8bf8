//go:build unix

package demo

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/integration/brokertest"
)

const desktopWidth, desktopHeight = 1360, 860

// browser is one tab. The console refreshes itself, so each step finds its element and uses it within one script.
type browser struct {
	t    *testing.T
	ctx  context.Context
	base string
	// messages has the tab's console output, including CSP violations, exceptions and failed requests.
	messages func() (chromedp.ConsoleMessage, error, bool)
}

func chromium(t *testing.T) string {
	t.Helper()
	program := os.Getenv("DAYBOOK_CHROMIUM")
	for _, name := range []string{"chromium", "google-chrome", "chromium-browser"} {
		if _, err := exec.LookPath(name); err == nil {
			program = cmp.Or(program, name)
		}
	}
	return brokertest.Installed(t, cmp.Or(program, "chromium"), "on Debian, apt-get install chromium; or set DAYBOOK_CHROMIUM", "/usr/bin")
}

func startBrowser(t *testing.T, base string) *browser {
	t.Helper()
	// chromedp turns the sandbox off for root, who cannot use it.
	ctx, closeBrowser := chromedp.NewExecAllocator(context.Background(), slices.Concat(chromedp.DefaultExecAllocatorOptions[:], []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(chromium(t)), chromedp.DisableGPU, chromedp.WSURLReadTimeout(timeout),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	})...)
	t.Cleanup(closeBrowser)
	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(closeTab)
	check(t, chromedp.Do(ctx, chromedp.EmulateViewport(desktopWidth, desktopHeight)))                                            // the first action owns the browser, so it has no timeout
	_, err := chromedp.Call(ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Kolkata"}) // UTC+5:30
	check(t, err)
	messages, unsubscribe := iter.Pull2(chromedp.Console(ctx))
	t.Cleanup(unsubscribe)
	return &browser{t, ctx, base, messages}
}

func run[T any](b *browser, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	return chromedp.Run(ctx, action)
}

func evaluate[T any](b *browser, script string) T {
	b.t.Helper()
	value, err := run(b, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	check(b.t, err)
	return value
}

// until repeats a script until it is true. Errors are expected while the tab navigates.
func (b *browser) until(what, script string) {
	b.t.Helper()
	eventually(b.t, func() error {
		ok, err := run(b, chromedp.Evaluate[bool](script))
		if ok {
			return nil
		}
		page, _ := run(b, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`))
		return fmt.Errorf("waiting for %s: error %v, on %s", what, err, page)
	})
}

func (b *browser) open(path string) {
	b.t.Helper()
	response, err := run(b, chromedp.NavigateResponse(b.base+path))
	check(b.t, err)
	if response.Status != http.StatusOK {
		b.t.Fatalf("%s: status %d: %s", path, response.Status, evaluate[string](b, "document.body.innerText"))
	}
}

// element is a script for the first visible match of selector whose text matches the regular expression.
func element(selector, pattern string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].find(e => e.checkVisibility() && RegExp(%q, "i").test(e.textContent.trim()))`, selector, pattern)
}

// see waits for an element, without loading the page again.
func (b *browser) see(selector, pattern string) {
	b.t.Helper()
	b.until(selector+" "+pattern, "!!"+element(selector, pattern))
}

// navigate calls a method of an element, and waits for the next page. The mark on the old page prevents a second call.
func (b *browser) navigate(selector, pattern, call string) {
	b.t.Helper()
	evaluate[bool](b, `window.oldPage = true`)
	b.until("the page after "+selector+" "+pattern, fmt.Sprintf(`(e => {
		if (window.oldPage && !window.leaving && e) { window.leaving = true; e.%s }
		return !window.oldPage && document.readyState == "complete"
	})(%s)`, call, element(selector, pattern)))
}

func (b *browser) click(selector, pattern string) {
	b.t.Helper()
	b.navigate(selector, pattern, "click()")
}

func (b *browser) fill(selector, text string) {
	b.t.Helper()
	evaluate[bool](b, fmt.Sprintf(`document.querySelector(%q).focus(), true`, selector))
	_, err := run(b, chromedp.KeyEvent(text))
	check(b.t, err)
}

// problems returns the errors and warnings that the tab has logged since the last call.
func (b *browser) problems() string {
	b.t.Helper()
	const marker = "end of messages"
	evaluate[bool](b, fmt.Sprintf("console.log(%q), true", marker))
	var found strings.Builder
	for {
		message, err, open := b.messages()
		if err != nil || !open {
			b.t.Fatal("the browser has closed:", err)
		}
		switch {
		case message.Text == marker:
			return found.String()
		case message.Type == chromedp.ConsoleError, message.Type == chromedp.ConsoleWarning, message.IsException():
			fmt.Fprintln(&found, message.URL, message)
		}
	}
}

// inspect checks the current page, and saves its screenshots if they are wanted.
func (b *browser) inspect(name string) {
	b.t.Helper()
	if problems := b.problems(); problems != "" {
		b.t.Errorf("%s: the browser reports:\n%s", name, problems)
	}
	if evaluate[bool](b, "document.documentElement.scrollWidth > innerWidth") {
		b.t.Errorf("%s is wider than the window", name)
	}
	b.screenshot(name)
	for _, width := range []int64{390, 360} {
		check(b.t, chromedp.Do(b.ctx, chromedp.EmulateViewport(width, 740)))
		if found := evaluate[[]string](b, sidewaysScript); len(found) > 0 {
			b.t.Errorf("%s at %d px: these elements are cut off or need scrolling sideways:\n%s", name, width, strings.Join(found, "\n"))
		}
	}
	b.screenshot(name + "-phone")
	check(b.t, chromedp.Do(b.ctx, chromedp.EmulateViewport(desktopWidth, desktopHeight)))
}

// sidewaysScript lists the elements that reach beyond the window, or whose content is wider than they are. Form fields,
// text with an ellipsis and text for screen readers are exempt.
const sidewaysScript = `[...document.querySelectorAll("html, .sidebar a, .topbar *, .messages *, main *")].filter(e => {
	if (!e.checkVisibility() || e.closest(".sr-only, thead, svg")) return false;
	const box = e.getBoundingClientRect(), style = getComputedStyle(e);
	const overflows = e.scrollWidth > e.clientWidth + 1 && e.clientWidth > 0 && style.textOverflow != "ellipsis" && !e.matches("input, select");
	return box.left < 0 || box.right > document.documentElement.clientWidth + 0.5 || overflows;
}).slice(-5).map(e => e.outerHTML.slice(0, 160))`

func (b *browser) screenshot(name string) {
	b.t.Helper()
	dir := os.Getenv("DAYBOOK_SCREENSHOTS")
	if dir == "" {
		return
	}
	check(b.t, os.MkdirAll(dir, 0o755))
	for _, scheme := range []string{"dark", "light"} {
		_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		check(b.t, err)
		png, err := run(b, chromedp.FullScreenshot(100))
		check(b.t, err)
		check(b.t, os.WriteFile(filepath.Join(dir, name+"-"+scheme+".png"), png, 0o644))
	}
}

// admit lets every request of a console in as user.
func admit(user console.User) console.Authorizer {
	return func(http.ResponseWriter, *http.Request) (console.User, error) { return user, nil }
}
