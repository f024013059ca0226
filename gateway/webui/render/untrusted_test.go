package render

import (
	"html/template"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"golang.org/x/net/html"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/godoc"
	"github.com/ringmod/ringmod/gateway/webui/render/markdown"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
)

var hostile = map[string]string{
	"script":         `<script>alert(1)</script><p onclick="alert(1)">a</p><svg onload=alert(1)><script>alert(1)</script></svg>`,
	"script link":    `[a](javascript:alert(1)) <a href=" JaVa&#9;script:alert(1)">b</a> [c](data:text/html,x) <vbscript:x>`,
	"other schemes":  "[a] [b] file:///etc/passwd ftp://example.org/x\n\n[a]: file://host/x\n[b]: javascript://x/%0aalert(1)",
	"quotes":         "https://example.org/\"onclick=\"x [a]\n\n[a]: https://example.org/\"><img/src=x>",
	"style":          `<style>p{color:red}</style><link rel=stylesheet href=//example.org/x><p style="position:fixed">a</p>`,
	"image":          `![a](https://example.org/a.png) <img src=//example.org/b srcset="x 2x"><picture><source srcset=x></picture><video poster=x></video><input type=image src=x><table background=x></table>`,
	"frame and form": `<iframe src=x></iframe><object data=x></object><form action=x><button>a</button></form><meta http-equiv=refresh content=0><base href=x>`,
	"page markup":    `<div class="banner" class="x" id="main" id="x" data-live="/x"><code class="language-go" class="language-go">a</code><h1 id=a>a</h1></div>`,
	"controls":       "a\x1b[31m\u202eb\u2066c\u200b\x7f\u0085 &#x202e; &#27; ![\u202e](x) [a](https://example.org/?\u202e)",
	"end tags":       `</div></main></body><b><table><td>unclosed <!--`,
	"reparented":     `<li><div><table><li>a</table></div>b`,
	"raw text":       `<noscript><p title="</noscript><img src=x>"><textarea></textarea><plaintext><img src=x>`,
}

var (
	inertElements = strings.Fields(`a span h2 h3 h4 h5 h6 p div center blockquote pre hr br details summary ul ol li dl dt dd
		table caption thead tbody tfoot tr th td colgroup b strong i em s strike del ins sub sup code tt kbd samp var q`)
	inertAttribute = regexp.MustCompile(`^(class=(tok-[kscn]|ctl|md-image)|id=(readme-|hdr-|\p{Lu}).*|(?i:href=(https?://|mailto:|#|/m@v1|/-/m/).*)|(rel|align|open|start|colspan|rowspan|tabindex)=.*)$`)
)

func checkText(t *testing.T, s string) {
	t.Helper()
	if strings.ContainsFunc(s, func(r rune) bool {
		return r != '\n' && r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) || r == '\u200b'
	}) {
		t.Errorf("control character in %.200q", s)
	}
}

// checkHTML checks that a fragment stays inside its container, runs nothing and loads nothing.
func checkHTML(t *testing.T, fragment string) {
	t.Helper()
	doc, err := html.Parse(strings.NewReader("<!doctype html><div><div>" + fragment + "</div><hr></div>"))
	if err != nil {
		t.Fatal(err)
	}
	body := doc.LastChild.LastChild
	container := body.FirstChild.FirstChild
	if next := container.NextSibling; body.FirstChild != body.LastChild || next == nil || next.Data != "hr" || next.NextSibling != nil {
		t.Errorf("the fragment leaves its container: %s", fragment)
	}
	for n := range container.Descendants() {
		checkText(t, n.Data)
		if n.Type != html.TextNode && !slices.Contains(inertElements, n.Data) {
			t.Errorf("element %s in %s", n.Data, fragment)
		}
		hasRel := slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == "rel" })
		for _, a := range n.Attr {
			checkText(t, a.Val)
			if !inertAttribute.MatchString(a.Key + "=" + a.Val) {
				t.Errorf("attribute %s=%q in %s", a.Key, a.Val, fragment)
			}
			if a.Key == "href" && !hasRel && a.Val[0] != '/' && a.Val[0] != '#' {
				t.Errorf("external link without rel in %s", fragment)
			}
		}
	}
}

// checkInert checks every string in a result.
func checkInert(t *testing.T, v reflect.Value) {
	t.Helper()
	switch v.Kind() {
	case reflect.Pointer:
		checkInert(t, v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			checkInert(t, v.Index(i))
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			checkInert(t, field)
		}
	case reflect.String:
		checkText(t, v.String())
		if v.Type() == reflect.TypeFor[template.HTML]() {
			checkHTML(t, v.String())
		}
	}
}

func goFileWith(text string) string {
	comment := "// " + strings.ReplaceAll(text, "\n", "\n// ") + "\n"
	return comment + "package m\n" + comment + "type T struct {\n" + comment + "F int\n}\nconst C = `" + text + "`\n"
}

func TestHostileContentIsInert(t *testing.T) {
	t.Parallel()
	for name, text := range hostile {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fileName := strings.ReplaceAll(text, "/", "") + ".go"
			f := newFixture(t, files{
				"README.md":          text,
				fileName:             goFileWith(text),
				fileName + ".d/a.go": "package a",
				"m_test.go":          "package m\nfunc Example() {\n// Output: " + strings.ReplaceAll(text, "\n", " ") + "\n}",
				"plain/README":       text,
			})
			p, s := f.pkg(""), f.source(fileName)
			if p.Readme.Limit != "" || len(p.Types) != 1 || len(p.Examples) != 1 || len(s.Lines) == 0 {
				t.Errorf("content is missing: %+v, %+v", p, s)
			}
			if u, err := url.Parse(p.Files[0].URL); err != nil || u.Path != "/m@v1/"+fileName || u.RawQuery != "tab=source" {
				t.Errorf("URL of the file: %s", p.Files[0].URL)
			}
			for _, result := range []any{p, s, f.overview(), f.pkg("plain"), f.source("")} {
				checkInert(t, reflect.ValueOf(result))
			}
		})
	}
}

func TestExcessiveMarkdownFallsBackToPlainText(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"6 KB table":    strings.Repeat("|a", 1000) + "|\n" + strings.Repeat("|-", 1000) + "|\n" + strings.Repeat("x\n", 1000),
		"oversized":     strings.Repeat("<script>a</script>\n", 40_000),
		"nested quotes": strings.Repeat(">", 5000) + " a",
		"nested lists":  strings.Repeat("- ", 2000) + "a",
		"nested HTML":   strings.Repeat("<div>", 50_000),
		"repeated link": "[a]: https://example.org/" + strings.Repeat("x", 100_000) + "\n\n" + strings.Repeat("[a] ", 50_000),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newFixture(t, files{"README.md": text, "a.go": "package a"}).overview()
			if o.Readme.Limit == "" || !strings.HasPrefix(string(o.Readme.HTML), "<pre") || len(o.Packages) != 1 || o.Limit != "" {
				t.Errorf("limits %q and %q, %d packages, README %.100s", o.Readme.Limit, o.Limit, len(o.Packages), o.Readme.HTML)
			}
			checkInert(t, reflect.ValueOf(o))
		})
	}
}

func TestExcessiveGoFallsBackToThePackageComment(t *testing.T) {
	t.Parallel()
	for name, code := range map[string]string{
		"oversized":         "//" + strings.Repeat("x", 17<<20),
		"nested":            "var V = " + strings.Repeat("(", 200_000) + "1" + strings.Repeat(")", 200_000),
		"large syntax tree": "var V = []int{" + strings.Repeat("1,", 7<<20) + "}",
		"large comment":     "// " + strings.Repeat("<", 7<<20) + "\nvar V int",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newFixture(t, files{"a.go": "// Package a is <big>.\npackage a\n" + code}).pkg("")
			if p.Limit == "" || p.Name != "a" || len(p.Files) != 1 || len(p.Vars) != 0 {
				t.Errorf("limit %q, name %q, %d files, %d variables", p.Limit, p.Name, len(p.Files), len(p.Vars))
			}
			contains(t, p.Doc, "Package a is &lt;big&gt;.")
		})
	}
}

func TestReadmeKeepsHarmlessMarkup(t *testing.T) {
	t.Parallel()
	p := newFixture(t, files{"LICENSE": "", "sub/a b.go": "", "sub/logo.png": "", "sub/README.md": `<h1 align="center">Title</h1>

[![Build](https://example.org/b.svg)](https://example.org/ci) ![Logo](logo.png)

## Set up
## Set up

[here](#Set-up) [code](a%20b.go#L3-L5) [license](/LICENSE) [root](..) [outside](../../x) <a@example.org>

<details open><summary>More</summary>

- [x] done

</details>

| A |
|--:|
| 1 |

~~~go
func f() {}
~~~
`}).pkg("sub")
	contains(t, p.Readme.HTML,
		`<h2 align="center" id="readme-title">`, `<h3 id="readme-set-up">`, `<h3 id="readme-set-up-1">`, `href="#readme-set-up"`,
		`<a href="https://example.org/ci" rel="nofollow noopener noreferrer"><span class="md-image">Build</span></a>`,
		`<a href="/m@v1/sub/logo.png?tab=source"><span class="md-image">Logo</span></a>`,
		`href="/m@v1/sub/a%20b.go?tab=source#L3"`, `href="/m@v1/LICENSE?tab=source"`, `href="/m@v1?tab=source"`, `<a>outside</a>`,
		`href="mailto:a@example.org"`, `<details open=""><summary>More</summary>`, "☑ done", `<td align="right">`, `<span class="tok-k">func</span>`)
}

func FuzzOutputIsInert(f *testing.F) {
	for _, text := range hostile {
		f.Add(text)
	}
	f.Add("\nfunc (T[K]) M(a, b io.Reader) {}\nvar V = T{F: func() {}}\n/* a\r\nb */ 'x")
	f.Fuzz(func(t *testing.T, text string) {
		text = fileview.Normalize([]byte(text))
		if out, err := markdown.Render(text, "", testLinks.Source); err == nil {
			checkHTML(t, string(out))
		}
		for line := range strings.Lines(string(fileview.Highlight(text, nil))) {
			checkHTML(t, line)
		}
		data := string(zipOf(t, files{"a.go": goFileWith(text), "b.go": "package m\n" + text, "a_test.go": "package m\nfunc Example() {" + text + "}"}))
		tree, err := ziptree.Open(strings.NewReader(data), int64(len(data)), testModule)
		if err != nil {
			t.Fatal(err)
		}
		p, err := godoc.Find(tree, tree.Dirs[""], testLinks).Render()
		if err != nil {
			t.Fatal(err)
		}
		checkInert(t, reflect.ValueOf(p))
	})
}
