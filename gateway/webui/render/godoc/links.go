package godoc

import (
	_ "embed"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/token"
	"html/template"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
)

// standard lists the packages of the standard library, one per line. A path without a dot
// is not proof enough: it may be private, and must not appear in a link to a public site.
//
//go:embed std.txt
var standard string

// IsStandard reports whether a package belongs to the standard library.
func IsStandard(importPath string) bool {
	for line := range strings.FieldsSeq(standard) {
		if line == importPath {
			return true
		}
	}
	return false
}

// symbolURL returns the URL of a symbol, or of the package if symbol is empty. An empty
// import path means the current package. The result is "" for an invalid path.
func (p *Package) symbolURL(importPath, symbol string) string {
	if symbol != "" {
		symbol = "#" + url.PathEscape(symbol)
	}
	dir, inModule := strings.CutPrefix(importPath+"/", p.tree.Module.Path+"/")
	dir = strings.TrimSuffix(dir, "/")
	switch {
	case importPath == "" && symbol != "":
		return symbol
	case importPath == "":
		return p.summary.URL
	case importPath == "C" || module.CheckImportPath(importPath) != nil:
		return ""
	case inModule && p.tree.Dirs[dir] != nil:
		return p.links.Package(dir) + symbol
	case !strings.Contains(importPath, ".") && IsStandard(importPath):
		return "https://pkg.go.dev/" + importPath + symbol
	}
	return p.links.Imported(importPath) + symbol
}

// importNames maps the names by which a file refers to packages to their import paths.
// Without the imported package, its name has to be guessed from the path.
func importNames(file *ast.File) map[string]string {
	names := map[string]string{}
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // validated by the parser
		if spec.Name != nil {
			names[spec.Name.Name] = importPath
			continue
		}
		name := path.Base(importPath)
		names[name] = importPath
		if _, err := strconv.Atoi(strings.TrimPrefix(name, "v")); err == nil { // a major version
			name = path.Base(path.Dir(importPath))
		}
		name = strings.TrimPrefix(name, "go-")
		if i := strings.IndexAny(name, ".-"); i >= 0 {
			name = name[:i]
		}
		if names[name] == "" {
			names[name] = importPath
		}
	}
	return names
}

func (p *Package) collectSymbols() {
	p.symbols = map[string]bool{}
	add := func(funcs []*doc.Func, values []*doc.Value) {
		for _, f := range funcs {
			p.symbols[f.Name] = true
		}
		for _, v := range values {
			for _, name := range v.Names {
				p.symbols[name] = token.IsExported(name)
			}
		}
	}
	add(p.doc.Funcs, slices.Concat(p.doc.Consts, p.doc.Vars))
	for _, t := range p.doc.Types {
		p.symbols[t.Name] = true
		add(t.Funcs, slices.Concat(t.Consts, t.Vars))
	}
}

// anchors returns the markup of each identifier in decl, in source order.
func (p *Package) anchors(decl ast.Decl, imports map[string]string) (list []fileview.Anchor) {
	known := map[*ast.Ident]fileview.Anchor{} // identifiers whose role a parent node determines
	typeParams := map[string]bool{}
	define := func(prefix string, names []*ast.Ident) {
		for _, name := range names {
			if name.IsExported() {
				known[name] = fileview.Anchor{ID: prefix + name.Name}
			}
		}
	}
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			known[n.Name] = fileview.Anchor{}
			for _, name := range append(fieldNames(n.Type.TypeParams), receiverTypeParams(n.Recv)...) {
				typeParams[name.Name] = true
			}
		case *ast.TypeSpec:
			known[n.Name] = fileview.Anchor{}
			for _, name := range fieldNames(n.TypeParams) {
				typeParams[name.Name] = true
			}
			switch t := n.Type.(type) {
			case *ast.StructType:
				define(n.Name.Name+".", fieldNames(t.Fields))
			case *ast.InterfaceType:
				define(n.Name.Name+".", fieldNames(t.Methods))
			}
		case *ast.ValueSpec:
			define("", n.Names)
		case *ast.Field:
			for _, name := range n.Names {
				known[name] = fileview.Anchor{ID: known[name].ID}
			}
		case *ast.KeyValueExpr:
			if key, ok := n.Key.(*ast.Ident); ok { // usually a field name
				known[key] = fileview.Anchor{}
			}
		case *ast.SelectorExpr:
			known[n.Sel] = fileview.Anchor{}
			if x, ok := n.X.(*ast.Ident); ok && imports[x.Name] != "" {
				known[x] = fileview.Anchor{URL: p.symbolURL(imports[x.Name], "")}
				known[n.Sel] = fileview.Anchor{URL: p.symbolURL(imports[x.Name], n.Sel.Name)}
			}
		case *ast.Ident:
			a, ok := known[n]
			if !ok && p.symbols[n.Name] && !typeParams[n.Name] {
				a.URL = p.symbolURL("", n.Name)
			}
			list = append(list, a)
		}
		return true
	})
	return list
}

func fieldNames(fields *ast.FieldList) (names []*ast.Ident) {
	if fields != nil {
		for _, f := range fields.List {
			names = append(names, f.Names...)
		}
	}
	return names
}

// receiverTypeParams returns K and V for a receiver of type *Map[K, V].
func receiverTypeParams(recv *ast.FieldList) (names []*ast.Ident) {
	if recv == nil || len(recv.List) == 0 {
		return nil
	}
	for n := range ast.Preorder(recv.List[0].Type) {
		if name, ok := n.(*ast.Ident); ok {
			names = append(names, name)
		}
	}
	return names[min(1, len(names)):]
}

// comment renders a doc comment. Headings get IDs only if headingIDs is set, because
// the comments of different declarations often repeat them.
func (p *Package) comment(text string, headingIDs bool) template.HTML {
	if text == "" {
		return ""
	}
	parsed := p.doc.Parser().Parse(fileview.Visible(text))
	removeInvalidLinks(parsed.Content)
	printer := comment.Printer{HeadingLevel: 4, DocLinkURL: p.docLinkURL}
	if !headingIDs {
		printer.HeadingID = func(*comment.Heading) string { return "" }
	}
	return addAttributes(template.HTML(printer.HTML(parsed)))
}

// addAttributes adds rel to external links and lets the keyboard scroll code blocks.
// Text in html is escaped, so the patterns match only tags.
func addAttributes(html template.HTML) template.HTML {
	s := strings.ReplaceAll(string(html), "<pre>", `<pre tabindex="0">`)
	for _, scheme := range []string{"http", "mailto"} {
		s = strings.ReplaceAll(s, `<a href="`+scheme, `<a rel="`+rendered.ExternalRel+`" href="`+scheme)
	}
	return template.HTML(s)
}

func (p *Package) docLinkURL(link *comment.DocLink) string {
	return p.symbolURL(link.ImportPath, strings.TrimPrefix(link.Recv+"."+link.Name, "."))
}

// removeInvalidLinks turns links with schemes such as file and ftp into text.
func removeInvalidLinks(blocks []comment.Block) {
	for _, block := range blocks {
		switch block := block.(type) {
		case *comment.List:
			for _, item := range block.Items {
				removeInvalidLinks(item.Content)
			}
		case *comment.Paragraph:
			block.Text = validLinks(block.Text)
		}
	}
}

func validLinks(texts []comment.Text) (valid []comment.Text) {
	for _, text := range texts {
		switch link := text.(type) {
		case *comment.Link:
			if !link.Auto {
				link.Text = validLinks(link.Text)
			}
			if u, err := url.Parse(link.URL); err != nil || !rendered.IsExternal(u) {
				valid = append(valid, link.Text...)
				continue
			}
		case *comment.DocLink:
			link.Text = validLinks(link.Text)
		}
		valid = append(valid, text)
	}
	return valid
}
