package godoc

import (
	"go/ast"
	"go/doc"
	"go/printer"
	"go/scanner"
	"go/token"
	"regexp"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/rendered"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const maxSignature = 300

// Package is a directory whose files have been selected but not parsed.
type Package struct {
	tree  *ziptree.Tree
	links rendered.Links
	selection

	// Set by Render.
	fset    *token.FileSet
	doc     *doc.Package
	imports map[string]map[string]string // file name → package name → import path
	symbols map[string]bool              // the exported package-level names
}

// Find selects the files of the package in d, if there is one.
func Find(t *ziptree.Tree, d *ziptree.Dir, links rendered.Links) *Package {
	return &Package{tree: t, links: links, selection: find(t, d, links, releaseTags(t), true)}
}

// Plain returns the list of files and the package comment as plain text.
func (p *Package) Plain() *rendered.Package {
	out := &rendered.Package{Summary: p.summary}
	for _, h := range p.files {
		if h.isTest() {
			continue
		}
		out.Files = append(out.Files, fileview.Entry(h.file, p.links))
		if out.Doc == "" && h.doc != "" {
			out.Doc = fileview.Preformatted(h.doc)
		}
	}
	return out
}

// Render returns the documentation. It omits files that cannot be parsed and names them in Limit.
func (p *Package) Render() (*rendered.Package, error) {
	out := p.Plain()
	files, omitted := p.parse()
	if omitted = append(omitted, p.unparsed...); len(omitted) > 0 {
		out.Limit = "Files that could not be parsed are omitted: " + textfmt.List(omitted) + "."
	} else if len(p.excluded) > 0 {
		out.Limit = "Build constraints exclude these files on the documented platforms: " + textfmt.List(p.excluded) + "."
	}
	if len(files) == 0 {
		return out, nil
	}
	var err error
	if p.doc, err = exported(p.fset, files, p.summary.ImportPath); err != nil {
		return nil, err
	}
	if p.summary.Command { // it cannot be imported, so it has no API
		p.doc = &doc.Package{Name: p.doc.Name, ImportPath: p.doc.ImportPath, Doc: p.doc.Doc}
	}
	p.collectSymbols()
	out.Doc = p.comment(p.doc.Doc, true)
	out.Examples = p.examples("package", p.doc.Examples)
	out.Consts, out.Vars, out.Funcs = p.values(p.doc.Consts), p.values(p.doc.Vars), p.funcs("", p.doc.Funcs)
	for _, t := range p.doc.Types {
		d := p.decl(t.Decl, t.Doc)
		d.ID, d.Name, d.Signature, d.Examples = t.Name, t.Name, "type "+t.Name, p.examples(t.Name, t.Examples)
		d.Consts, d.Vars, d.Funcs, d.Methods = p.values(t.Consts), p.values(t.Vars), p.funcs("", t.Funcs), p.funcs(t.Name+".", t.Methods)
		out.Types = append(out.Types, d)
	}
	return out, nil
}

// exported returns the documentation of the exported declarations. Methods come from an
// unfiltered pass, as in "go doc": filtering loses those that are promoted through more
// than one unexported type.
func exported(fset *token.FileSet, files []*ast.File, importPath string) (*doc.Package, error) {
	all, err := doc.NewFromFiles(fset, files, importPath, doc.AllDecls|doc.PreserveAST)
	if err != nil {
		return nil, err
	}
	methods := map[string][]*doc.Func{}
	for _, t := range all.Types {
		methods[t.Name] = sliceutil.Filter(t.Methods, func(m *doc.Func) bool { return token.IsExported(m.Name) })
	}
	pkg, err := doc.NewFromFiles(fset, files, importPath)
	if err != nil {
		return nil, err
	}
	for _, t := range pkg.Types {
		t.Methods = methods[t.Name]
		for _, m := range t.Methods {
			m.Decl.Doc = nil
		}
	}
	return pkg, nil
}

func (p *Package) decl(node ast.Decl, text string) rendered.Decl {
	pos := p.fset.PositionFor(node.Pos(), false)
	shorten(node)
	return rendered.Decl{
		Code:       addAttributes(fileview.Highlight(p.print(node), p.anchors(node, p.imports[pos.Filename]))),
		Doc:        p.comment(text, false),
		Deprecated: deprecated(text),
		Line:       pos.Line,
		URL:        p.links.Source(pos.Filename) + "#L" + strconv.Itoa(pos.Line),
	}
}

func (p *Package) values(values []*doc.Value) (decls []rendered.Decl) {
	for _, v := range values {
		d := p.decl(v.Decl, v.Doc)
		d.Name = textfmt.Line(strings.Join(v.Names, ", "), maxSignature)
		d.Signature = v.Decl.Tok.String() + " " + d.Name
		decls = append(decls, d)
	}
	return decls
}

func (p *Package) funcs(idPrefix string, funcs []*doc.Func) (decls []rendered.Decl) {
	oneLine := strings.NewReplacer("( ", "(", ", )", ")")
	for _, f := range funcs {
		d := p.decl(f.Decl, f.Doc)
		d.ID, d.Name, d.Recv = idPrefix+f.Name, f.Name, f.Recv
		d.Signature = oneLine.Replace(textfmt.Line(p.print(f.Decl), maxSignature))
		d.Examples = p.examples(d.ID, f.Examples)
		decls = append(decls, d)
	}
	return decls
}

var outputComment = regexp.MustCompile(`(?i)^\s*(unordered )?output:`)

func (p *Package) examples(owner string, examples []*doc.Example) (list []rendered.Example) {
	for _, e := range examples {
		node := &printer.CommentedNode{Node: e.Code}
		node.Comments = sliceutil.Filter(e.Comments, func(c *ast.CommentGroup) bool { return !outputComment.MatchString(c.Text()) })
		code := p.print(node)
		if _, ok := e.Code.(*ast.BlockStmt); ok {
			code = unindent(strings.TrimSuffix(strings.TrimPrefix(code, "{"), "}"))
		}
		list = append(list, rendered.Example{
			ID:     strings.TrimSuffix("example-"+owner+"-"+e.Suffix, "-"),
			Suffix: e.Suffix,
			Doc:    p.comment(e.Doc, false),
			Code:   fileview.Highlight(strings.TrimSpace(code), nil),
			Output: fileview.Visible(e.Output),
		})
	}
	return list
}

// print formats a node as gofmt does.
func (p *Package) print(node any) string {
	var b strings.Builder
	config := printer.Config{Mode: printer.UseSpaces | printer.TabIndent, Tabwidth: 8}
	if err := config.Fprint(&b, p.fset, node); err != nil {
		return "// " + err.Error()
	}
	return b.String()
}

// unindent removes one tab from each line of code, except within raw strings.
func unindent(code string) string {
	var b strings.Builder
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(code))
	s.Init(file, []byte(code), nil, 0)
	written := 0
	for pos, tok, lit := s.Scan(); tok != token.EOF; pos, tok, lit = s.Scan() {
		if tok == token.STRING {
			start := file.Offset(pos)
			b.WriteString(strings.ReplaceAll(code[written:start], "\n\t", "\n") + lit)
			written = start + len(lit)
		}
	}
	return b.String() + strings.ReplaceAll(code[written:], "\n\t", "\n")
}

// shorten replaces long literals and function bodies in a declaration with comments.
func shorten(decl ast.Decl) {
	const maxElements, maxString = 100, 1000
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			if n.Kind == token.STRING && len(n.Value) > maxString {
				n.Value = `"" /* ` + strconv.Itoa(len(n.Value)) + " bytes not shown */"
			}
		case *ast.CompositeLit:
			if len(n.Elts) > maxElements {
				note := "/* " + strconv.Itoa(len(n.Elts)) + " elements not shown */"
				n.Elts, n.Rbrace = []ast.Expr{&ast.BasicLit{ValuePos: n.Lbrace, Value: note}}, n.Lbrace
			}
		case *ast.FuncLit:
			note := &ast.BasicLit{ValuePos: n.Body.Lbrace, Value: "/* not shown */"}
			n.Body.List, n.Body.Rbrace = []ast.Stmt{&ast.ExprStmt{X: note}}, n.Body.Lbrace
		}
		return true
	})
}
