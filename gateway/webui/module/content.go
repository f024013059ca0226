package module

import (
	"context"
	"errors"
	"html/template"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	// maxRendered is the memory for fragments, in bytes.
	maxRendered = 32 << 20
	// maxSending limits the content in unfinished responses, each of which has its own copy.
	// Content up to smallContent is exempt, so that slow clients cannot block ordinary pages.
	maxSending   = 32 << 20
	smallContent = 256 << 10
	// transientLifetime is how long the fallback after a timeout is reused.
	transientLifetime = 30 * time.Second
)

var errNoName = errors.New("the zip has no such file or directory")

// fragment is the part of a page that depends only on the zip, and so is the same for all viewers.
type fragment struct {
	Main, Index template.HTML
	Command     bool // the package is a command
	transient   bool
}

func (f *fragment) size() int64 { return int64(len(f.Main) + len(f.Index)) }

func (f *fragment) lifetime() time.Duration {
	if f.transient {
		return transientLifetime
	}
	return 0
}

// loadContent sets the README, documentation or source, or a notice that says why there is none.
// The rules are applied before the cache is consulted.
func (h *Handler) loadContent(ctx context.Context, v *view, statErr error) {
	switch {
	case v.Current.Purge != nil:
		v.Notice = &notice{status: http.StatusGone, Title: "The content was deleted", Text: "The Users tab shows who depends on it."}
	case v.Current.Decision.Denied:
		v.Notice = &notice{Title: "The content is blocked", Text: "The README, documentation and source are unavailable while a rule denies this version."}
		if !slices.Contains(v.All, v.Current) {
			v.Notice.status = http.StatusNotFound
		}
	case v.RulesFailed:
		v.Notice = &notice{
			status: http.StatusServiceUnavailable, Title: "The content is unavailable",
			Text: "The README, documentation and source are shown only if the rules allow this version. Reload the page to try again.",
		}
	case v.Current.GetReplicas() == 0:
		v.Notice = noZipNotice(v)
	case statErr != nil:
		v.Notice = h.failureNotice(ctx, v, statErr)
	default:
		var err error
		if v.Content, err = h.fragment(ctx, v); err != nil {
			v.Notice = h.failureNotice(ctx, v, err)
		} else if r := h.cfg.Refusals.Purge(v.Current.module()); r != nil { // while it was rendered
			v.Content, v.Notice = nil, purgedNotice(r)
		}
	}
}

// reserveResponse waits for the memory to send the content, or replaces the content with a notice.
func (h *Handler) reserveResponse(ctx context.Context, v *view) (release func()) {
	if v.Content == nil || v.Content.size() <= smallContent {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	size := min(v.Content.size(), maxSending)
	if h.sending.Acquire(ctx, size) != nil {
		v.Content, v.Notice = nil, h.failureNotice(ctx, v, render.ErrBusy)
		return func() {}
	}
	return func() { h.sending.Release(size) }
}

func (h *Handler) fragment(ctx context.Context, v *view) (*fragment, error) {
	t, err := target.ForVersion(v.Current.module(), target.Zip)
	if err != nil {
		return nil, err
	}
	zipKey := contentKey(t, v.Zip)
	open := func() (*cacheapi.Object, error) {
		obj, err := h.cfg.Store.Open(ctx, t)
		if err == nil && obj.SHA256 != v.Zip.SHA256 {
			obj.Body.Close()
			return nil, errZipChanged
		}
		return obj, err
	}
	return h.rendered.get(ctx, strings.Join([]string{zipKey, v.Base, v.Tab, v.Name}, "\n"), func() (f *fragment, err error) {
		err = h.zips.with(ctx, zipKey, v.Zip.Size, open, func(path string) error {
			if f, err = h.render(ctx, v, path); errors.Is(err, fs.ErrNotExist) {
				return errNoName
			}
			return err
		})
		return f, err
	})
}

// docs is the data of the templates "docs" and "index".
type docs struct {
	Root     bool
	Readme   *render.Readme
	Package  *render.Package // nil if the directory is not a package
	Packages []render.Summary
	Limits   []string
}

func (h *Handler) render(ctx context.Context, v *view, zipPath string) (*fragment, error) {
	m := v.Current.module()
	links := render.Links{Module: v.URL(), Import: v.Base + page.ModulePrefix, Required: v.GoMod.versions()}
	if v.Tab == tabSource {
		source, err := h.cfg.Renderer.Source(ctx, zipPath, m, v.Name, links)
		if err != nil {
			return nil, err
		}
		main, err := h.execute("source", source)
		return &fragment{Main: main, transient: source.Transient}, err
	}
	d, f := docs{Root: v.Name == ""}, &fragment{}
	if d.Root {
		overview, err := h.cfg.Renderer.Overview(ctx, zipPath, m, links)
		if err != nil {
			return nil, err
		}
		d.Readme, d.Packages, d.Limits, f.transient = overview.Readme, overview.Packages, []string{overview.Limit}, overview.Transient
	}
	if !d.Root || slices.ContainsFunc(d.Packages, func(s render.Summary) bool { return s.Dir == "" }) {
		pkg, err := h.cfg.Renderer.Package(ctx, zipPath, m, v.Name, links)
		if err != nil {
			return nil, err
		}
		if !d.Root {
			d.Readme, d.Packages = pkg.Readme, pkg.Packages
		}
		if pkg.Name != "" {
			d.Package = pkg
		}
		d.Limits, f.Command, f.transient = append(d.Limits, pkg.Limit), pkg.Command, f.transient || pkg.Transient
	}
	d.Limits = slices.Compact(d.Limits)
	var err error
	if f.Main, err = h.execute("docs", d); err == nil {
		f.Index, err = h.execute("index", d)
	}
	return f, err
}

func (h *Handler) execute(name string, data any) (template.HTML, error) {
	var b strings.Builder
	err := h.fragments.ExecuteTemplate(&b, name, data)
	return template.HTML(b.String()), err
}

func fragmentFuncs() template.FuncMap {
	return template.FuncMap{
		"text":  func(s string) string { return textfmt.Line(s, 2000) },
		"size":  formatSize,
		"count": textfmt.Number,
		"lines": numberLines,
	}
}

// numberLines gives each line an anchor and a link to it. The style sheet shows the number, so that
// it is not copied with the code.
func numberLines(lines []template.HTML) template.HTML {
	var b strings.Builder
	for i, line := range lines {
		n := strconv.Itoa(i + 1)
		b.WriteString(`<span class="line" id="L` + n + `"><a href="#L` + n + `" tabindex="-1" aria-hidden="true"></a>` + string(line) + "\n</span>")
	}
	return template.HTML(b.String())
}

func formatSize(n int64) string { return page.Size(uint64(max(n, 0))) }
