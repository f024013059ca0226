package browser

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

const hostileModule = "public.example/hostile"

// hostileNames are valid in a module zip. Nodes reject zips whose names contain control characters,
// quotation marks or angle brackets, so those cannot reach a page.
var hostileNames = []string{
	"&#60script&#62alert(1)&#60&#47script&#62.txt", "x onmouseover=alert(1) .txt", "%2e%2e%2f#top.txt", "![a](b) {{.}}.md",
	"index.html", "image.svg",
}

// hostileVersions returns a module whose text tries to run scripts, apply styles and load from other.
func hostileVersions(other string) []upstreamtest.Module {
	const controls = "\x1b[31m \x07 \x08 \u0085 \u202egnp.exe"
	markup := strings.NewReplacer("OTHER", other, "\n", " ").Replace(`"'></code></pre></textarea></title>
<script>alert("script")</script><script src="OTHER/script.js"></script><img src="missing" onerror="alert('onerror')">
<svg onload="alert('svg')"><image href="OTHER/svg.png"/></svg><img src="OTHER/img.png" srcset="OTHER/srcset.png 2x">
<picture><source srcset="OTHER/source.png"></picture><video poster="OTHER/poster.png" src="OTHER/video.mp4"></video>
<iframe src="OTHER/frame"></iframe><object data="OTHER/object"></object><embed src="OTHER/embed">
<link rel="stylesheet" href="OTHER/style.css"><link rel="prefetch" href="OTHER/prefetch">
<style>@import "OTHER/import.css"; body { display: none }</style><p style="background: url(OTHER/style.png)">styled</p>
<meta http-equiv="refresh" content="0; url=OTHER/refresh"><base href="OTHER/">
<form action="OTHER/form"><input name="token" autofocus onfocus="alert('focus')"></form>
<a href="javascript:alert('href')" ping="OTHER/ping">anchor</a><details open ontoggle="alert('toggle')"></details>
<p id="offline" class="command" data-live>impostor</p><img name="querySelector">`)
	markdown := strings.ReplaceAll(`![image](OTHER/markdown.png) [![badge](OTHER/badge.svg)](OTHER/link) ![own](image.svg)
[script](javascript:alert('link')) [entity](java&#115;cript:alert('entity')) <javascript:alert('autolink')>
[data](data:text/html,<script>alert('data')</script>) ![data](data:image/svg+xml,%3Csvg%20onload=alert(1)%3E)
&#27; &#x202e; [title](# "\" onmouseover=\"alert('title')")`, "OTHER", other)
	line := markup + " " + strings.ReplaceAll(markdown, "\n", " ") + " " + controls

	files := map[string]string{
		"go.mod": "// Deprecated: DEPRECATION " + line + "\nmodule " + hostileModule + "\n\nretract v1.0.0 // RETRACTION " + line + "\n",
		"README.md": "# README " + controls + "\n\n" + markdown + "\n\n" + markup + "\n\n```\"><script>alert('fence')</script>\n" +
			line + "\n```\n",
		"hostile.go": "// Package hostile COMMENT " + line + "\n//\n// See [script] and " + other + "/doc.png.\n//\n//\t" + line +
			"\n//\n// [script]: javascript://%0aalert('doc')\npackage hostile\n\n// Text " + line + "\nconst Text = `" + markup + controls + "`\n",
		"nested/nested.go": "package nested\n",
		"nested/README.md": "NESTED\n\n" + strings.Repeat("> - ", 3000) + line + "\n\n" + strings.Repeat("<div>", 3000) + markup,
		"table/table.go":   "package table\n",
		"table/README.md":  "TABLE\n\n" + strings.Repeat("|a", 1000) + "\n" + strings.Repeat("|-", 1000) + "\n" + strings.Repeat("a\n", 1000) + "\n" + line,
		"large/large.go":   "package large\n",
		"large/README.md":  "LARGE\n\n" + line + "\n\n" + strings.Repeat("Filler text.\n", 200_000),
	}
	for _, name := range hostileNames {
		files[name] = `<svg xmlns="http://www.w3.org/2000/svg"><script>alert("file")</script></svg> FILE ` + line
	}
	return []upstreamtest.Module{
		{Path: hostileModule, Version: "v1.0.0", Files: map[string]string{"hostile.go": "package hostile\n"}},
		{Path: hostileModule, Version: "v1.1.0", Files: files},
	}
}

// activeContent lists what could run, load or mislead, even if the CSP blocks it or it needs a click.
const activeContent = `(base) => {
	const found = [];
	const forbidden = "script, style, link, meta, base, iframe, object, embed, video, audio, source, image, [style], [srcset], [ping], #offline";
	for (const e of document.querySelectorAll("main *")) {
		const link = e.closest("a[href]");
		const target = e.getAttribute("src") ?? e.getAttribute("action");
		if (e.matches(forbidden) || e.getAttributeNames().some((name) => name.startsWith("on")) ||
			(link === e && !/^(https?|mailto):$/.test(e.protocol)) ||
			(target !== null && !new URL(target, location).href.startsWith(base + "/"))) {
			found.push(e.cloneNode().outerHTML);
		}
	}
	const control = /[\0-\x08\x0b\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;
	const text = document.title + document.body.textContent;
	for (const match of text.matchAll(control)) found.push(escape(text.slice(Math.max(0, match.index - 20), match.index + 1)));
	return found.slice(0, 5);
}`

func (b *tab) wantInert() {
	b.t.Helper()
	if found := eval[[]string](b, activeContent, b.base); len(found) > 0 {
		b.t.Errorf("%s has active content or control characters: %q", b.location(), found)
	}
}

func TestHostileModuleRunsNothingAndLoadsNothing(t *testing.T) {
	t.Parallel()
	other, requests := newCounter(t)
	s := newSite(t, "", hostileVersions(other)...)
	b := newTab(t, s.url)
	const latest = "/-/m/" + hostileModule + "@v1.1.0"

	// Each marker shows that the page displays the hostile text.
	for _, p := range []struct {
		path, marker string
		audit        bool
	}{
		{latest, "README", true},
		{latest, "COMMENT", false},
		{latest, "DEPRECATION", false},
		{latest + "?tab=versions", "RETRACTION", true},
		{"/-/m/" + hostileModule + "@v1.0.0", "RETRACTION", false},
		{latest + "/nested", "NESTED", false},
		{latest + "/table", "TABLE", false},
		{latest + "/large", "LARGE", false},
		{latest + "/hostile.go?tab=source", "COMMENT", false},
		{latest + "/README.md?tab=source", "README", false},
		{latest + "/go.mod?tab=source", "RETRACTION", false},
		{"/-/search?q=hostile", hostileModule, false},
	} {
		b.open(p.path, http.StatusOK)
		b.wantText("main", p.marker)
		b.wantInert()
		if p.audit {
			b.audit()
		}
		b.report()
	}
	for _, name := range hostileNames {
		b.open(latest+"?tab=source", http.StatusOK)
		b.wantInert()
		b.follow("main a", name)
		b.wantText("main", name, `<script>alert("file")</script></svg> FILE`)
		b.wantInert()
	}
	if n := requests.Load(); n != 0 {
		t.Errorf("the other origin received %d requests, want 0", n)
	}
}

func TestActiveContentIsDetected(t *testing.T) {
	t.Parallel()
	b := newTab(t, "http://127.0.0.1")
	for _, markup := range []string{
		`<script></script>`, `<b onclick="">`, `<b style="">`, `<a href="javascript:0">`, `<form action="data:,">`, "\x1b", "\u202e",
	} {
		eval[string](b, `(markup) => document.body.innerHTML = "<main>" + markup`, markup)
		if found := eval[[]string](b, activeContent, b.base); len(found) != 1 {
			t.Errorf("%q: got %q, want one finding", markup, found)
		}
	}
}
