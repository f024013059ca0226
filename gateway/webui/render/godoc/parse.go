package godoc

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"path"
	"slices"

	"github.com/ringmod/ringmod/gateway/webui/render/fileview"
	"github.com/ringmod/ringmod/gateway/webui/render/ziptree"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxFile   = 16 << 20
	maxReason = 100 // bytes in the reason why a file is omitted
	parseMode = parser.ParseComments | parser.SkipObjectResolution
)

// parse returns the syntax trees, and describes the non-test files that have none.
func (p *Package) parse() (files []*ast.File, omitted []string) {
	p.fset, p.imports = token.NewFileSet(), map[string]map[string]string{}
	for _, h := range p.files {
		switch file, err := p.parseFile(h); {
		case file != nil:
			files = append(files, file)
			p.imports[h.file.Name] = importNames(file)
		case !h.isTest():
			omitted = append(omitted, describeOmitted(h.file, err))
		}
	}
	return files, omitted
}

// describeOmitted names a file and the first reason why it could not be parsed.
func describeOmitted(f *ziptree.File, err error) string {
	reason := err.Error()
	if list, ok := errors.AsType[scanner.ErrorList](err); ok {
		reason = fmt.Sprintf("line %d: %s", list[0].Pos.Line, list[0].Msg)
	}
	return fileview.VisibleName(path.Base(f.Name)) + " (" + textfmt.Line(reason, maxReason) + ")"
}

// parseFile returns neither a tree nor an error for a test file without examples.
func (p *Package) parseFile(h header) (*ast.File, error) {
	if h.file.Size > maxFile {
		return nil, errors.New("larger than 16 MiB")
	}
	src, err := h.file.Read(maxFile)
	if err != nil || h.isTest() && !bytes.Contains(src, []byte("func Example")) {
		return nil, err
	}
	file, err := parser.ParseFile(p.fset, h.file.Name, src, parseMode)
	if err != nil {
		if file, err = parseGenericMethods(p.fset, h.file.Name, src); err != nil {
			return nil, err
		}
	}
	for _, decl := range file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && !h.isTest() {
			fn.Body = nil // most of the tree; release it before parsing the next file
		}
	}
	return file, nil
}

// parseGenericMethods parses a file whose methods may have type parameters, which Go 1.27 allows and
// the parser of earlier releases rejects. It takes their receivers from a first pass that ignores
// errors, and the rest from a second pass in which the receivers are blanked out.
func parseGenericMethods(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
	scratch := token.NewFileSet()
	if base := fset.Base(); base > 1 {
		scratch.AddFile("", base-1, 0) // gives both passes the same positions
	}
	first, _ := parser.ParseFile(scratch, name, src, parseMode|parser.AllErrors)
	receivers, blanked := map[token.Pos]*ast.FieldList{}, slices.Clone(src)
	offset := func(pos token.Pos) int { return min(int(pos-first.FileStart), len(src)) }
	for _, decl := range first.Decls {
		fn, ok := decl.(*ast.FuncDecl)
		if !ok || fn.Recv == nil || !bytes.HasPrefix(bytes.TrimLeft(src[offset(fn.Name.End()):], " \t"), []byte("[")) {
			continue
		}
		receivers[fn.Name.Pos()] = fn.Recv
		for i := offset(fn.Recv.Pos()); i < offset(fn.Recv.End()); i++ {
			if blanked[i] != '\n' {
				blanked[i] = ' '
			}
		}
	}
	file, err := parser.ParseFile(fset, name, blanked, parseMode)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && fn.Recv == nil {
			fn.Recv = receivers[fn.Name.Pos()]
		}
	}
	return file, nil
}
