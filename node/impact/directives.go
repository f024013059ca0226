package impact

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/modules/gomod"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxDirectives = 20_000 // of each kind in a go.mod file
	maxToken      = 1024   // bytes in a path or version
)

// directive is a dependency that a go.mod file declares.
//
// A replace directive applies when its module is built, but not when the module is a dependency.
// Both of its sides are therefore dependencies.
type directive struct {
	requires    module.Version
	other       module.Version // the other side of a replace directive, if any
	replacement bool           // whether requires is the right side
	indirect    bool
}

func (d *directive) proto(by module.Version, v viewer.Viewer) *ringmodv1.Requirement {
	r := &ringmodv1.Requirement{By: toProto(by), Requires: toProto(d.requires), Indirect: d.indirect}
	switch {
	case d.other.Path == "" || !v.CanRead(d.other.Path):
	case d.replacement:
		r.Replaces = toProto(d.other)
	default:
		r.ReplacedBy = toProto(d.other)
	}
	return r
}

// parseDirectives returns the dependencies in a go.mod file. A file that the go command cannot
// parse has none.
func parseDirectives(data []byte) []directive {
	var (
		list     []directive
		replaced []module.Version
		replaces = make(map[module.Version]module.Version)
	)
	addReplace := func(tokens []string) {
		if from, to, ok := parseReplace(tokens); ok && len(replaced) < maxDirectives {
			replaced, replaces[from] = append(replaced, from), to
		}
	}
	err := gomod.Scan(data, func(f *modfile.File) {
		for _, r := range f.Require {
			if len(list) < maxDirectives && len(r.Mod.Path) <= maxToken && len(r.Mod.Version) <= maxToken && utf8.ValidString(r.Mod.Path) {
				list = append(list, directive{requires: r.Mod})
			}
		}
		// Lax parsing leaves replace directives in the syntax tree.
		for _, statement := range f.Syntax.Stmt {
			if line, ok := statement.(*modfile.Line); ok && line.Token[0] == "replace" {
				addReplace(line.Token[1:])
			} else if block, ok := statement.(*modfile.LineBlock); ok && slices.Equal(block.Token, []string{"replace"}) {
				for _, line := range block.Line {
					addReplace(line.Token)
				}
			}
		}
	})
	if err != nil {
		return nil
	}
	markIndirect(data, list)

	required := make(map[string]bool)
	for i, d := range list {
		required[d.requires.Path] = true
		to, ok := replaces[d.requires]
		if !ok {
			to = replaces[module.Version{Path: d.requires.Path}]
		}
		list[i].other = to
		if to.Version != "" {
			list = append(list, directive{requires: to, other: d.requires, replacement: true, indirect: d.indirect})
		}
	}
	// Before Go 1.17, go.mod does not list all indirect dependencies.
	for _, from := range replaced {
		if to := replaces[from]; to.Version != "" && !required[from.Path] {
			list = append(list, directive{requires: to, other: from, replacement: true, indirect: true})
		}
	}
	return list
}

// parseReplace parses "path [version] => path [version]".
func parseReplace(tokens []string) (from, to module.Version, ok bool) {
	arrow := slices.Index(tokens, "=>")
	if arrow < 0 {
		return from, to, false
	}
	from, fromOK := parseSide(tokens[:arrow])
	to, toOK := parseSide(tokens[arrow+1:])
	return from, to, fromOK && toOK
}

func parseSide(tokens []string) (m module.Version, ok bool) {
	if len(tokens) == 0 || len(tokens) > 2 || slices.ContainsFunc(tokens, func(t string) bool { return len(t) > maxToken }) {
		return m, false
	}
	m.Path = unquote(tokens[0])
	if len(tokens) == 2 {
		m.Version = module.CanonicalVersion(unquote(tokens[1]))
	}
	return m, utf8.ValidString(m.Path) && (len(tokens) == 1 || m.Version != "")
}

func unquote(token string) string {
	if text, err := strconv.Unquote(token); err == nil {
		return text
	}
	return token
}

// markIndirect applies "// indirect" comments, which gomod.Scan discards.
func markIndirect(data []byte, list []directive) {
	index := make(map[module.Version]int, len(list))
	for i, d := range list {
		index[d.requires] = i
	}
	for line := range bytes.Lines(data) {
		code, comment, _ := bytes.Cut(line, []byte("//"))
		comment, _, _ = bytes.Cut(comment, []byte(";"))
		if len(code) > 3*maxToken || string(bytes.TrimSpace(comment)) != "indirect" {
			continue
		}
		if tokens := strings.Fields(string(code)); len(tokens) >= 2 {
			m, _ := parseSide(tokens[len(tokens)-2:])
			if i, ok := index[m]; ok {
				list[i].indirect = true
			}
		}
	}
}
