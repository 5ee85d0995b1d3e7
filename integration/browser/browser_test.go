package browser

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// tab is a browser tab. Its lookups wait until they match.
type tab struct {
	*rod.Page

	t    *testing.T
	base string
}

// recordProblems keeps script errors and policy violations across navigations.
const recordProblems = `for (const kind of ["error", "unhandledrejection", "securitypolicyviolation"])
	addEventListener(kind, (e) => { sessionStorage.problem = kind + ": " + (e.message ?? e.reason ?? e.violatedDirective) })`

func openBrowser(t *testing.T, base string) *tab {
	t.Helper()
	l := launcher.New().Bin(testenv.Program(t, "chromium")).Leakless(false).NoSandbox(os.Geteuid() == 0).
		Set("disable-gpu").Set("disable-quic").Set("disable-component-update").Set("hide-scrollbars").
		Set("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	address, err := l.Launch()
	harness.Must(t, err)
	t.Cleanup(func() {
		l.Kill()
		l.Cleanup()
	})
	fail := func(cause any) { t.Fatalf("%v\n%s", cause, debug.Stack()) }
	page := rod.New().ControlURL(address).WithPanic(fail).MustConnect().MustPage().Timeout(testwait.Timeout)
	page.MustEvalOnNewDocument(recordProblems)
	return &tab{Page: page.MustSetViewport(1240, 720, 1, false), t: t, base: base}
}

// renewTimeout gives the next page its own timeout, so that a test of many pages also passes on a slow machine.
func (b *tab) renewTimeout() { b.Page = b.Context(b.t.Context()).Timeout(testwait.Timeout) }

func (b *tab) visit(path string) {
	b.renewTimeout()
	b.MustNavigate(b.base + path).MustWaitLoad()
}

// leave runs an action that loads another page.
func (b *tab) leave(action func()) {
	b.t.Helper()
	b.renewTimeout()
	wait := b.WaitNavigation(proto.PageLifecycleEventNameLoad)
	action()
	wait()
	if err := b.GetContext().Err(); err != nil {
		b.t.Fatalf("no page was loaded: %v", err)
	}
}

// clickWhenShown waits for an element, which a refresh removes while its service is slow to answer.
const clickWhenShown = `(selector, text) => {
	const timer = setInterval(() => {
		const element = [...document.querySelectorAll(selector)].find((e) => e.textContent.includes(text))
		if (element) {
			clearInterval(timer)
			element.click()
		}
	}, 10)
}`

// follow finds and clicks an element in one step, because a page can refresh in between.
func (b *tab) follow(selector, text string) {
	b.t.Helper()
	b.see(selector, text)
	b.leave(func() {
		b.MustEval(clickWhenShown, selector, text)
	})
}

func (b *tab) see(selector, text string) {
	b.t.Helper()
	testwait.Eventually(b.t, selector+" shows "+text, func() bool { return strings.Contains(b.text(selector), text) })
}

// text returns the text of the elements that match a selector.
func (b *tab) text(selector string) string {
	return b.MustEval(`(s) => [...document.querySelectorAll(s)].map((e) => e.textContent).join()`, selector).Str()
}

func (b *tab) wantNo(selector, text string) {
	b.t.Helper()
	if got := b.text(selector); strings.Contains(got, text) {
		b.t.Errorf("%s shows %q: %s", selector, text, got)
	}
}

// inspect checks the page at the widths of a phone and a desktop. GOCAP_SCREENSHOTS
// names a directory for pictures of both, and of the dark theme.
func (b *tab) inspect(name string) {
	b.t.Helper()
	for i, width := range []int{375, 1240} {
		b.MustSetViewport(width, 560, 1, false)
		if got := b.MustEval(`() => document.documentElement.scrollWidth`).Int(); got > width {
			b.t.Errorf("%s is %d pixels wide on a screen of %d", name, got, width)
		}
		if dir := os.Getenv("GOCAP_SCREENSHOTS"); dir != "" {
			b.MustScreenshotFullPage(filepath.Join(dir, name+[]string{"-phone.png", ".png"}[i]))
		}
		b.checkAccessibility(name)
	}
	if dir := os.Getenv("GOCAP_SCREENSHOTS"); dir != "" {
		theme := b.MustEval(`() => { const d = document.documentElement.dataset, was = d.theme; d.theme = "dark"; return was }`).Str()
		b.MustScreenshotFullPage(filepath.Join(dir, name+"-dark.png"))
		b.MustEval(`(theme) => { document.documentElement.dataset.theme = theme }`, theme)
	}
	if problem := b.MustEval(`() => sessionStorage.problem ?? ""`).Str(); problem != "" {
		b.t.Fatalf("%s: %s", name, problem)
	}
}

// seriousFindings runs axe-core in both themes.
const seriousFindings = `async () => {
	const data = document.documentElement.dataset, was = data.theme, found = new Set()
	for (data.theme of ["light", "dark"]) {
		for (const v of (await axe.run({ preload: false, resultTypes: ["violations"] })).violations) {
			if (["serious", "critical"].includes(v.impact)) found.add(v.id + ": " + v.nodes[0].html.slice(0, 200))
		}
	}
	data.theme = was
	return [...found].join("\n")
}`

// checkAccessibility does nothing unless GOCAP_AXE names the file axe.min.js of axe-core.
func (b *tab) checkAccessibility(name string) {
	b.t.Helper()
	path := os.Getenv("GOCAP_AXE")
	if path == "" {
		return
	}
	source, err := os.ReadFile(path) //nolint:gosec // the developer's own file
	harness.Must(b.t, err)
	b.renewTimeout()
	_, err = proto.RuntimeEvaluate{Expression: string(source)}.Call(b)
	harness.Must(b.t, err)
	if findings := b.MustEval(seriousFindings).Str(); findings != "" {
		b.t.Errorf("%s: %s", name, findings)
	}
}
