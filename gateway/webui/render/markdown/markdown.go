// Package markdown converts untrusted Markdown to HTML that runs nothing and loads nothing.
// Its time and memory use are not bounded, so call it only in a worker process.
package markdown

import (
	"bytes"
	"errors"
	"html/template"
	"regexp"
	"strings"

	"github.com/microcosm-cc/bluemonday"
	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"
	mdhtml "github.com/yuin/goldmark/v2/renderer/html"
	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
)

const (
	maxCells  = 100_000
	maxDepth  = 64
	maxOutput = 4 << 20
)

// ErrComplex reports a document that has too many table cells, is nested too deeply,
// or produces too much HTML.
var ErrComplex = errors.New("the document is too complex")

// Render converts GitHub Flavored Markdown to a well-formed HTML fragment. Relative links
// start at dir. sourceURL returns the URL of a name relative to the module root, or "" if
// the name does not exist.
func Render(text, dir string, sourceURL func(name string) string) (template.HTML, error) {
	if tableCells(text) > maxCells {
		return "", ErrComplex
	}
	src := []byte(text)
	doc := parser.New(parser.WithExtensions(extension.NewGFMParser(), extension.NewFootnoteParser())).Parse(src)
	var raw bytes.Buffer
	err := mdhtml.New(mdhtml.WithUnsafe(), mdhtml.WithExtensions(
		extension.NewTableHTMLRenderer(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute)),
		extension.NewStrikethroughHTMLRenderer(),
		extension.NewTaskListItemHTMLRenderer(),
		extension.NewFootnoteHTMLRenderer(),
	)).Render(&raw, src, doc)
	if err != nil {
		return "", err
	}
	if raw.Len() > maxOutput {
		return "", ErrComplex
	}
	root, err := parse(policy().Sanitize(raw.String()))
	if err != nil {
		return "", err
	}
	(&rewriter{dir: dir, sourceURL: sourceURL, ids: map[string]int{}}).children(root, false)
	return serialize(root)
}

// tableCells returns an upper bound on the number of table cells. Short rows are padded,
// so a few kilobytes can describe a million cells.
func tableCells(text string) (cells int) {
	columns := 0
	for line := range strings.Lines(text) {
		if strings.Trim(line, " \t\n") == "" {
			columns = 0
		} else if strings.Trim(line, "|-:> \t\n") == "" { // a delimiter row
			columns = max(columns, strings.Count(line, "|"))
		}
		cells += columns
	}
	return cells
}

// policy lists the markup that reaches the rewriter, which replaces img and input
// elements and the class, id, name and href attributes.
func policy() *bluemonday.Policy {
	p := bluemonday.NewPolicy()
	p.AllowNoAttrs().OnElements(strings.Fields(`
		h1 h2 h3 h4 h5 h6 p div center blockquote pre hr br details summary
		ul ol li dl dt dd table caption thead tbody tfoot tr th td
		b strong i em s strike del ins sub sup code tt kbd samp var q`)...)
	p.SkipElementsContent("svg")
	p.AllowURLSchemes("http", "https", "mailto")
	p.AllowRelativeURLs(true)
	p.AllowAttrs("href", "name", "id").OnElements("a")
	p.AllowAttrs("id").OnElements("h1", "h2", "h3", "h4", "h5", "h6", "p", "div", "span", "li", "sup")
	p.AllowAttrs("src", "alt").OnElements("img")
	p.AllowAttrs("type").Matching(regexp.MustCompile(`^checkbox$`)).OnElements("input")
	p.AllowAttrs("checked").OnElements("input")
	p.AllowAttrs("open").Matching(regexp.MustCompile(`^(open)?$`)).OnElements("details")
	p.AllowAttrs("class").Matching(regexp.MustCompile(`(?i)^language-go(lang)?$`)).OnElements("code")
	p.AllowAttrs("align").Matching(regexp.MustCompile(`(?i)^(left|center|right)$`)).
		OnElements("h1", "h2", "h3", "h4", "h5", "h6", "p", "div", "th", "td")
	p.AllowAttrs("colspan", "rowspan").Matching(regexp.MustCompile(`^\d{1,2}$`)).OnElements("th", "td")
	p.AllowAttrs("start").Matching(regexp.MustCompile(`^\d{1,9}$`)).OnElements("ol")
	return p
}

// parse returns a div element that contains the fragment.
func parse(fragment string) (*html.Node, error) {
	root := element(atom.Div)
	nodes, err := html.ParseFragment(strings.NewReader(fragment), root)
	if err != nil {
		return nil, errors.Join(ErrComplex, err)
	}
	for _, n := range nodes {
		root.AppendChild(n)
	}
	if depth(root) > maxDepth {
		return nil, ErrComplex
	}
	return root, nil
}

func depth(n *html.Node) (d int) {
	for child := range n.ChildNodes() {
		d = max(d, depth(child)+1)
	}
	return d
}

// serialize returns the children of root as HTML that parses back to the same tree. Error
// recovery can build trees without that property, such as an li inside a div inside an li.
// A browser would close the div early and apply its end tag to the page.
func serialize(root *html.Node) (template.HTML, error) {
	previous := ""
	for range 4 {
		var b strings.Builder
		for n := range root.ChildNodes() {
			if err := html.Render(&b, n); err != nil {
				return "", err
			}
		}
		if b.Len() > maxOutput {
			break
		}
		if b.String() == previous {
			return template.HTML(previous), nil
		}
		previous = b.String()
		var err error
		if root, err = parse(previous); err != nil {
			return "", err
		}
	}
	return "", ErrComplex
}
