package browser

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/ringmod/ringmod/test/internal/systest"
)

// timeout is a deadline for broken pages, not a measurement.
const timeout = time.Minute

// tab is a browser with an empty profile and one tab. Its methods fail the test on an error.
type tab struct {
	t      *testing.T
	ctx    context.Context //nolint:containedctx // chromedp identifies a tab by its context
	layout layout
	origin string
	base   string // origin and path prefix

	mu         sync.Mutex
	findings   []finding
	documents  map[network.RequestID]bool
	challenges int
}

// newTab starts a browser for the site at base. Findings that remain at the end fail the test.
func newTab(t *testing.T, base string) *tab {
	t.Helper()
	program, err := exec.LookPath(cmp.Or(os.Getenv("CHROMIUM"), "chromium"))
	if err != nil {
		t.Fatalf("install Chromium, or set CHROMIUM to its path: %v", err)
	}
	u, err := url.Parse(base)
	if err != nil {
		t.Fatal(err)
	}
	b := &tab{t: t, origin: u.Scheme + "://" + u.Host, base: base, documents: make(map[network.RequestID]bool)}
	allocator, stop := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(program),
		chromedp.StartTimeout(timeout),
		chromedp.DisableGPU,
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), // the sandbox refuses to run as root
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-quic", true),
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	)...)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewContext(allocator)
	t.Cleanup(cancel)
	b.ctx = ctx
	// The first call starts the browser, which lives as long as that call's context.
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	b.listen(b.observe)
	t.Cleanup(b.report)
	call(b, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	b.setLayout(light)
	return b
}

func (b *tab) listen(f func(event any)) {
	b.t.Helper()
	if err := chromedp.Listen(b.ctx, f); err != nil {
		b.t.Fatal(err)
	}
}

// observe records findings. It runs in chromedp's event loop, so it must not wait for a command.
func (b *tab) observe(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		b.documents[e.RequestID] = e.Type == network.ResourceTypeDocument
		// Chromium draws some form controls from data URLs.
		if u := e.Request.URL; !strings.HasPrefix(u, b.base+"/") && !strings.HasPrefix(u, "data:") {
			b.findings = append(b.findings, finding{foreignRequest, u})
		}
	case *log.EventEntryAdded:
		// Chromium logs the status of an error page. Tests check that status themselves.
		isStatus := e.Entry.Source == log.EntrySourceNetwork && b.documents[e.Entry.NetworkRequestID]
		if !isStatus && (e.Entry.Level == log.EntryLevelError || e.Entry.Level == log.EntryLevelWarning) {
			b.findings = append(b.findings, finding{consoleMessage, e.Entry.Text + " " + e.Entry.URL})
		}
	case *runtime.EventConsoleAPICalled:
		text := "console." + string(e.Type)
		if len(e.Args) > 0 {
			text += " " + string(e.Args[0].Value)
		}
		b.findings = append(b.findings, finding{consoleMessage, text})
	case *runtime.EventExceptionThrown:
		b.findings = append(b.findings, finding{exception, (&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error()})
	case *page.EventJavascriptDialogOpening:
		b.findings = append(b.findings, finding{dialog, e.Message})
		go send(b, page.HandleJavaScriptDialog, page.HandleJavaScriptDialogParams{})
	}
}

// enterAdminTokenWhenAsked fills in the browser's password dialog. Chromium decides, as it does for a
// user, which later requests carry the credentials.
func (b *tab) enterAdminTokenWhenAsked() {
	b.t.Helper()
	b.listen(func(event any) {
		switch e := event.(type) {
		case *fetch.EventRequestPaused:
			go send(b, fetch.ContinueRequest, fetch.ContinueRequestParams{RequestID: e.RequestID})
		case *fetch.EventAuthRequired:
			b.mu.Lock()
			b.challenges++
			b.mu.Unlock()
			go send(b, fetch.ContinueWithAuth, fetch.ContinueWithAuthParams{
				RequestID: e.RequestID,
				AuthChallengeResponse: &fetch.AuthChallengeResponse{
					Response: fetch.AuthChallengeResponseResponseProvideCredentials, Username: "token", Password: adminToken,
				},
			})
		}
	})
	call(b, fetch.Enable, fetch.EnableParams{HandleAuthRequests: new(true)})
}

// passwordDialogs returns how often the browser has asked for credentials.
func (b *tab) passwordDialogs() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.challenges
}

// send responds to an event. It ignores errors, because the page may have been closed.
func send[P, R any](b *tab, command cdp.Command[P, R], params P) {
	_, _ = chromedp.Call(b.ctx, command, params)
}

func call[P, R any](b *tab, command cdp.Command[P, R], params P) {
	b.t.Helper()
	run(b, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
		_, err := cdp.Call(ctx, target, command, params)
		return err
	}))
}

func run[T any](b *tab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return result
}

// eval calls a JavaScript function in the page. It also works if the page's scripts are disabled.
func eval[T any](b *tab, function string, args ...any) T {
	b.t.Helper()
	list, err := json.Marshal(append([]any{}, args...))
	if err != nil {
		b.t.Fatal(err)
	}
	return run(b, chromedp.Evaluate[T](fmt.Sprintf("(%s)(...%s)", function, list), chromedp.EvalAwaitPromise))
}

// load runs an action that loads a page, and checks the page's HTTP status.
func (b *tab) load(what string, status int, action chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	response, err := chromedp.RunResponse(ctx, action)
	if err != nil {
		b.t.Fatalf("%s: %v", what, err)
	}
	if int(response.Status) != status {
		b.t.Fatalf("%s: %s has status %d, want %d:\n%s", what, response.URL, response.Status, status, b.text("body"))
	}
}

// open enters an address.
func (b *tab) open(path string, status int) {
	b.t.Helper()
	b.load("opening "+path, status, chromedp.Navigate(b.base+path))
}

// pointAt returns a mouse click on the first visible element that matches selector and contains text.
func (b *tab) pointAt(selector, text string) chromedp.Action[chromedp.Void] {
	b.t.Helper()
	point := eval[[]float64](b, `(selector, text) => {
		const element = [...document.querySelectorAll(selector)].find((e) => e.checkVisibility() && e.textContent.includes(text));
		if (!element) return [];
		element.scrollIntoView({ block: "center", inline: "center", behavior: "instant" });
		const box = element.getClientRects()[0];
		return [box.x + box.width / 2, box.y + box.height / 2];
	}`, selector, text)
	if len(point) == 0 {
		b.t.Fatalf("%s has no %s with the text %q:\n%s", b.location(), selector, text, b.text("body"))
	}
	return chromedp.MouseClickXY(point[0], point[1])
}

// follow clicks a link and waits for its page.
func (b *tab) follow(selector, text string) {
	b.t.Helper()
	b.load(fmt.Sprintf("following %s %q", selector, text), http.StatusOK, b.pointAt(selector, text))
}

// location returns the address of the page without the base.
func (b *tab) location() string {
	b.t.Helper()
	return strings.TrimPrefix(eval[string](b, `() => location.href`), b.base)
}

// text returns the visible text of the elements that match selector.
func (b *tab) text(selector string) string {
	b.t.Helper()
	return eval[string](b, `(s) => [...document.querySelectorAll(s)].map((e) => e.innerText ?? e.textContent).join("\n")`, selector)
}

func (b *tab) wantText(selector string, texts ...string) {
	b.t.Helper()
	got := b.text(selector)
	for _, want := range texts {
		if !strings.Contains(got, want) {
			b.t.Errorf("%s: %s does not show %q:\n%s", b.location(), selector, want, got)
		}
	}
}

// wantAbsent checks that the markup of the page contains none of the texts.
func (b *tab) wantAbsent(texts ...string) {
	b.t.Helper()
	markup := eval[string](b, `() => document.documentElement.outerHTML`)
	for _, text := range texts {
		if strings.Contains(markup, text) {
			b.t.Errorf("%s contains %q", b.location(), text)
		}
	}
}

// waitForText waits, without reloading, until an element that matches selector shows text.
func (b *tab) waitForText(limit time.Duration, selector, text string) time.Duration {
	b.t.Helper()
	return systest.Within(b.t, limit, fmt.Sprintf("%s shows %q", selector, text), func() error {
		if got := b.text(selector); !strings.Contains(got, text) {
			return fmt.Errorf("it shows %q", got)
		}
		return nil
	})
}
