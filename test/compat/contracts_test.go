package compat

import (
	"go/ast"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// ambientValues are the functions that may put a value in a context, with the reason.
var ambientValues = map[string]string{
	"gateway.Server":              "deadline: the connection tells a slow reader from a stalled one",
	"catalog.WithQuery":           "deadline: a node uses up its timeout only once per query",
	"store.WithProgress":          "deadline: heartbeats",
	"fanout.sendWhileProgressing": "deadline: heartbeats",
	"local.With":                  "deadline: heartbeats",
	"wire.WithTokenName":          "caller identity",
	"viewer.NewContext":           "caller identity",
	"store.Unused":                "caller identity: the reader is not a client, which affects only the statistics for eviction",
}

// boundaries are the adapters that are not named so, with what they adapt.
var boundaries = map[string]string{
	"table.Of": "an outside store.Store", "checktimes.Of": "an outside store.Store", "store.unwrap": "an outside store.Pending",
	"verify.ensureFile": "an outside io.ReaderAt", "settings.set": "pflag", "wire.atStreamLimit": "gRPC", "identity.ReadCA": "crypto",
	"gcs.defaultBearer": "oauth2", "archive.Put": "minio-go", "setup.NewContext": "http.Handler", "gateway.ReadFrom": "http.ResponseWriter",
	"gateway.handlePanic": "recover", "gateway.watchProgress": "http.Server", "gateway.acknowledged": "net.Conn", "daemon.drain": "net.Listener",
}

// A wrapper that drops an optional method or a context value turns a feature off silently.
func TestOnlyAdaptersUseOptionalMethodsAndContextValues(t *testing.T) {
	t.Parallel()
	trackTree(t, "../..")
	all, err := packages.Load(&packages.Config{
		Dir: "../..", Mode: packages.LoadSyntax, BuildFlags: []string{"-pgo=off"}, Env: append(os.Environ(), "GOOS=linux"),
	}, "./cmd/...", "./gateway/...", "./internal/...", "./node/...", "./ring/...")
	if err != nil || packages.PrintErrors(all) > 0 {
		t.Fatal("cannot load the packages: ", err)
	}
	for _, p := range slices.DeleteFunc(all, func(p *packages.Package) bool { return strings.HasSuffix(p.Name, "test") }) {
		for _, file := range p.Syntax {
			for _, decl := range file.Decls {
				name := ""
				if f, ok := decl.(*ast.FuncDecl); ok {
					if name = f.Name.Name; strings.Contains(f.Doc.Text(), "Deprecated:") {
						continue
					}
				}
				if filepath.Base(p.Fset.File(file.Pos()).Name()) == "adapt.go" || strings.HasPrefix(strings.ToLower(name), "adapt") || boundaries[p.Name+"."+name] != "" {
					continue
				}
				for n := range ast.Preorder(decl) {
					if probesForMethod(p.TypesInfo, n) || carriesValue(n) && ambientValues[p.Name+"."+name] == "" {
						t.Errorf("%s: %s is not an adapter: use a complete interface or a parameter; see CONTRIBUTING.md", p.Fset.Position(n.Pos()), name)
					}
				}
			}
		}
	}
}

// probesForMethod reports whether n tests if a value of one interface type implements another.
func probesForMethod(info *types.Info, n ast.Node) bool {
	hasMethods := func(e ast.Expr) bool {
		i, ok := info.TypeOf(e).Underlying().(*types.Interface)
		return ok && info.Types[e].IsType() && !i.Empty()
	}
	switch n := n.(type) {
	case *ast.TypeAssertExpr:
		_, isOptional := info.TypeOf(n).(*types.Tuple)
		return isOptional && hasMethods(n.Type)
	case *ast.CaseClause:
		return slices.ContainsFunc(n.List, hasMethods)
	}
	return false
}

func carriesValue(n ast.Node) bool {
	s, ok := n.(*ast.SelectorExpr)
	return ok && slices.Contains([]string{"context.WithValue", "call.Carry", "call.FromContext"}, types.ExprString(s))
}
