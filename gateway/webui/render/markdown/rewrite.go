package markdown

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
)

// idPrefix keeps the IDs of a document apart from those of the page.
const idPrefix = "readme-"

// rewriter adapts sanitized HTML to the page that embeds it.
type rewriter struct {
	dir       string
	sourceURL func(name string) string
	ids       map[string]int // the number of requests for each ID
}

func (r *rewriter) children(parent *html.Node, inLink bool) {
	for _, n := range slices.Collect(parent.ChildNodes()) {
		if replacement := r.rewrite(n, inLink); replacement != n {
			parent.InsertBefore(replacement, n)
			parent.RemoveChild(n)
		}
	}
}

// rewrite returns n or its replacement.
func (r *rewriter) rewrite(n *html.Node, inLink bool) *html.Node {
	if n.Type == html.TextNode {
		n.Data = fileview.Visible(n.Data)
		return n
	}
	name, _ := take(n, "name")
	id, _ := take(n, "id")
	if id = slug(cmp.Or(id, name)); id != "" {
		r.setID(n, id)
	}
	switch n.DataAtom {
	case atom.Img:
		return r.image(n, inLink)
	case atom.Input:
		if _, checkbox := take(n, "type"); !checkbox {
			return textNode("")
		}
		if _, checked := take(n, "checked"); checked {
			return textNode("☑")
		}
		return textNode("☐")
	case atom.A:
		r.children(n, true)
		if href, ok := take(n, "href"); ok && strings.TrimSpace(textOf(n)) != "" {
			r.setLink(n, href)
		}
		return n
	case atom.H1, atom.H2, atom.H3, atom.H4, atom.H5, atom.H6:
		n.Data = "h" + string(min(n.Data[1]+1, '6'))
		n.DataAtom = atom.Lookup([]byte(n.Data))
		if id == "" {
			r.setID(n, slug(strings.TrimSpace(textOf(n))))
		}
	case atom.Pre, atom.Table:
		set(n, "tabindex", "0") // for scrolling with the keyboard
	case atom.Code:
		if _, isGo := take(n, "class"); isGo {
			code := element(atom.Code)
			code.AppendChild(&html.Node{Type: html.RawNode, Data: string(fileview.Highlight(textOf(n), nil))})
			return code
		}
	}
	r.children(n, inLink)
	return n
}

// image returns the alt text of an image, linked to the image unless it is inside a link.
func (r *rewriter) image(img *html.Node, inLink bool) *html.Node {
	src, _ := take(img, "src")
	alt, _ := take(img, "alt")
	if strings.HasSuffix(src, "#gh-dark-mode-only") { // a second copy for GitHub's dark theme
		return textNode("")
	}
	label := element(atom.Span)
	set(label, "class", "md-image")
	label.AppendChild(textNode(fileview.Visible(cmp.Or(strings.TrimSpace(alt), "image"))))
	link := element(atom.A)
	if inLink || !r.setLink(link, src) {
		return label
	}
	link.AppendChild(label)
	return link
}

// setLink points a at href and reports whether href is a valid target.
func (r *rewriter) setLink(a *html.Node, href string) bool {
	u, err := url.Parse(href)
	if err != nil || href == "" {
		return false
	}
	if u.Host != "" {
		u.Scheme = cmp.Or(u.Scheme, "https")
	}
	switch {
	case rendered.IsExternal(u):
		set(a, "href", fileview.VisibleName(u.String()))
		set(a, "rel", rendered.ExternalRel)
	case u.Scheme != "":
		return false
	case u.Path == "":
		set(a, "href", "#"+idPrefix+slug(u.Fragment))
	default:
		name := path.Join(r.dir, u.Path)
		if path.IsAbs(u.Path) {
			name = path.Clean(u.Path)[1:]
		}
		if name == "." {
			name = ""
		}
		target := r.sourceURL(name)
		if target == "" {
			return false
		}
		first, _, _ := strings.Cut(u.Fragment, "-") // L10 or L10-L20
		if line, err := strconv.Atoi(strings.TrimPrefix(first, "L")); err == nil {
			target += "#L" + strconv.Itoa(line)
		}
		set(a, "href", target)
	}
	return true
}

// setID gives n a unique ID. Repeated IDs get the suffixes -1, -2 and so on.
func (r *rewriter) setID(n *html.Node, id string) {
	unique := id
	for r.ids[unique] > 0 {
		unique = id + "-" + strconv.Itoa(r.ids[id])
		r.ids[id]++
	}
	r.ids[unique]++
	set(n, "id", idPrefix+unique)
}

// slug converts a heading to the fragment that READMEs written for GitHub link to.
func slug(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-', r == '_', unicode.IsLetter(r), unicode.IsNumber(r):
			return unicode.ToLower(r)
		}
		return -1
	}, s)
}

func element(a atom.Atom) *html.Node {
	return &html.Node{Type: html.ElementNode, DataAtom: a, Data: a.String()}
}

func textNode(s string) *html.Node { return &html.Node{Type: html.TextNode, Data: s} }

func textOf(n *html.Node) string {
	var b strings.Builder
	for d := range n.Descendants() {
		if d.Type == html.TextNode {
			b.WriteString(d.Data)
		}
	}
	return b.String()
}

func set(n *html.Node, key, value string) {
	n.Attr = append(n.Attr, html.Attribute{Key: key, Val: value})
}

// take removes every occurrence of an attribute and returns the value of the first.
func take(n *html.Node, key string) (value string, ok bool) {
	match := func(a html.Attribute) bool { return a.Key == key }
	i := slices.IndexFunc(n.Attr, match)
	if i < 0 {
		return "", false
	}
	value = n.Attr[i].Val
	n.Attr = slices.DeleteFunc(n.Attr, match)
	return value, true
}
