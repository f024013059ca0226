package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// axeFile is where 'make test-browser' installs axe-core.
const axeFile = ".tmp/axe/node_modules/axe-core/axe.min.js"

type findingKind string

const (
	consoleMessage findingKind = "console message" // includes CSP violations and failed requests
	exception      findingKind = "uncaught exception"
	dialog         findingKind = "dialog"
	foreignRequest findingKind = "request outside the site"
	inaccessible   findingKind = "axe-core violation"
	overflow       findingKind = "horizontal overflow"
)

// finding is a fault that no page may have.
type finding struct {
	kind   findingKind
	detail string
}

type layout struct {
	name, scheme  string
	width, height int64
	// axeRules limits axe-core to these rules. Nil means all.
	axeRules []string
}

var (
	light = layout{name: "light", scheme: "light", width: 1280, height: 900}
	dark  = layout{name: "dark", scheme: "dark", width: 1280, height: 900, axeRules: []string{"color-contrast", "link-in-text-block"}}
	phone = layout{name: "phone", scheme: "light", width: 360, height: 740}
)

func (b *tab) setLayout(l layout) {
	b.t.Helper()
	b.layout = l
	run(b, chromedp.EmulateViewport(l.width, l.height))
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: l.scheme}},
	})
}

// runAxe returns the serious and critical violations. Live updates would detach the elements under
// test, so it pauses them, and starts again if one was already in progress.
const runAxe = `async (rules) => {
	Object.defineProperty(document, "hidden", { value: true, configurable: true });
	let result, changed;
	const observer = new MutationObserver(() => (changed = true));
	observer.observe(document.querySelector("main"), { childList: true, subtree: true });
	do {
		changed = false;
		await Promise.allSettled(document.getAnimations().filter((a) => a instanceof CSSTransition).map((a) => a.finished));
		result = await axe.run({ preload: false, resultTypes: ["violations"], ...(rules && { runOnly: rules }) });
	} while (changed);
	observer.disconnect();
	delete document.hidden;
	return result.violations
		.filter((v) => v.impact === "serious" || v.impact === "critical")
		.map((v) => v.id + " in " + v.nodes.length + " elements, first " + v.nodes[0].html + "\n" + v.nodes[0].failureSummary);
}`

// inspect returns the findings of the current page in each layout, and those that were observed
// since the last call.
func (b *tab) inspect() []finding {
	b.t.Helper()
	axe, err := os.ReadFile(axeFile)
	if err != nil {
		b.t.Fatalf("run 'make test-browser' to install axe-core: %v", err)
	}
	run(b, chromedp.Evaluate[bool](string(axe)+"\n;true"))
	defer b.setLayout(b.layout)
	var all []finding
	for _, l := range []layout{phone, dark, light} {
		b.setLayout(l)
		if excess := eval[int](b, `() => document.documentElement.scrollWidth - document.documentElement.clientWidth`); excess > 0 {
			all = append(all, finding{overflow, fmt.Sprintf("%s: %d pixels", l.name, excess)})
		}
		for _, violation := range eval[[]string](b, runAxe, l.axeRules) {
			all = append(all, finding{inaccessible, l.name + ": " + violation})
		}
	}
	return append(all, b.takeFindings()...)
}

func (b *tab) takeFindings() []finding {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.findings
	b.findings = nil
	return all
}

// audit fails the test if the current page has findings.
func (b *tab) audit() {
	b.t.Helper()
	for _, f := range b.inspect() {
		b.t.Errorf("%s: %s: %s", b.location(), f.kind, f.detail)
	}
}

// report fails the test if there are findings since the last audit.
func (b *tab) report() {
	b.t.Helper()
	for _, f := range b.takeFindings() {
		b.t.Errorf("%s: %s", f.kind, f.detail)
	}
}

// newCounter starts a server at another origin that counts its requests.
func newCounter(t *testing.T) (url string, requests *atomic.Int64) {
	t.Helper()
	requests = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	t.Cleanup(server.Close)
	return server.URL, requests
}

func TestAuditFindsEachKindOfFault(t *testing.T) {
	t.Parallel()
	other, requests := newCounter(t)
	pages := []struct {
		name, body string
		want       findingKind
	}{
		{"no fault", `<p>Text</p>`, ""},
		{"console error", `<script>console.error("x")</script>`, consoleMessage},
		{"CSP violation", `<script src="/blocked.js"></script>`, consoleMessage},
		{"missing image", `<img alt="" src="/missing.png">`, consoleMessage},
		{"exception", `<script>missing()</script>`, exception},
		{"alert", `<script>alert(1)</script>`, dialog},
		{"external image", `<img alt="" src="` + other + `/x.png">`, foreignRequest},
		{"unlabeled field", `<input>`, inaccessible},
		{"low contrast if dark", `<style>@media (prefers-color-scheme: dark) { p { color: #ddd } }</style><p>Text</p>`, inaccessible},
		{"too wide for a phone", `<p style="width: 600px">Text</p>`, overflow},
	}
	mux := http.NewServeMux()
	for i, p := range pages {
		mux.HandleFunc(fmt.Sprintf("/%d", i), func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Security-Policy", "script-src 'unsafe-inline'")
			fmt.Fprintf(w, `<!DOCTYPE html><html lang="en"><title>Test</title><link rel="icon" href="data:,"><main>%s</main>`, p.body)
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	b := newTab(t, server.URL)
	for i, p := range pages {
		b.open(fmt.Sprintf("/%d", i), http.StatusOK)
		got := b.inspect()
		if (len(got) == 0) != (p.want == "") || slices.ContainsFunc(got, func(f finding) bool { return f.kind != p.want }) {
			t.Errorf("%s: got %q, want only %q", p.name, got, p.want)
		}
	}
	if requests.Load() == 0 {
		t.Error("the other origin did not count the request for the external image")
	}
}
