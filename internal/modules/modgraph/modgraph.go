// Package modgraph determines a dependency's requirements and which go.mod files the go command
// reads next because of them.
package modgraph

import (
	"bytes"
	"go/version"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/gomod"
)

// Mod is what the go.mod of a dependency says. Its replace and exclude directives count for
// nothing, as it is not that of the main module.
type Mod struct {
	Require []module.Version // in the order of the file
	Prunes  bool             // go 1.17 or later: it names all that its packages need
}

// Next returns the modules whose go.mod a go command reads once it has read this one. It reads
// all of them as whole, and a module that it has read as whole need not be read again.
// Requirements of the main module are whole if that is older than go 1.17
// (https://go.dev/ref/mod#graph-pruning).
func (m Mod) Next(whole bool) []module.Version {
	if whole || !m.Prunes {
		return m.Require
	}
	return nil
}

// Parse reads a go.mod as [modfile.ParseLax] does, but may reject a line that exceeds the limit of
// [gomod.Scan]. It is much faster for a file in the form that the go command writes.
func Parse(goMod []byte) (Mod, error) {
	if m, ok := scan(goMod); ok {
		return m, nil
	}
	var m Mod
	err := gomod.Scan(goMod, func(f *modfile.File) {
		m.Prunes = m.Prunes || f.Go != nil && Prunes(f.Go.Version)
		for _, r := range f.Require {
			m.Require = append(m.Require, r.Mod)
		}
	})
	if err != nil {
		return Mod{}, err
	}
	return m, nil
}

// Prunes reports whether modules of that go version prune their graphs.
func Prunes(goVersion string) bool { return version.Compare("go"+goVersion, "go1.17") >= 0 }

// scanner reads the usual form of a go.mod: one directive a line, and nothing quoted.
type scanner struct {
	Mod
	block       string // whose lines are read
	module, gov bool   // were seen
}

// scan returns false for what only the real parser can judge.
func scan(goMod []byte) (Mod, bool) {
	var s scanner
	for line := range bytes.Lines(goMod) {
		if at := bytes.Index(line, []byte("//")); at >= 0 {
			line = line[:at]
		}
		if line = bytes.Trim(line, " \t\r\n"); len(line) > 0 && !s.line(line) {
			return Mod{}, false
		}
	}
	return s.Mod, s.block == ""
}

func (s *scanner) line(line []byte) bool {
	verb, opens := bytes.CutSuffix(line, []byte(" ("))
	switch {
	case s.block != "" && string(line) == ")":
		s.block = ""
		return true
	case !isPlain(verb) || opens && s.block != "":
		return false
	case opens:
		s.block = string(verb)
		return s.block == "require" || isIgnored(s.block)
	case s.block != "":
		return s.directive(s.block, line)
	}
	verb, args, _ := bytes.Cut(line, []byte(" "))
	return s.directive(string(verb), args)
}

// isPlain reports whether text has only words with single characters between them that the
// parser gives no other meaning.
func isPlain(text []byte) bool {
	for _, c := range text {
		if c < ' ' || c > '~' || special[c] {
			return false
		}
	}
	return true
}

var special = func() (is [128]bool) {
	for _, c := range "\"'`()[]{},*" {
		is[c] = true
	}
	return is
}()

func isIgnored(verb string) bool {
	return verb == "exclude" || verb == "replace" || verb == "retract" || verb == "tool" || verb == "toolchain" || verb == "godebug"
}

func (s *scanner) directive(verb string, args []byte) bool {
	switch verb {
	case "require":
		return s.require(string(args))
	case "module":
		first := !s.module
		s.module = true
		return first && len(args) > 0 && !bytes.Contains(args, []byte(" "))
	case "go":
		first := !s.gov
		s.gov = true
		s.Prunes = Prunes(string(args))
		return first && modfile.GoVersionRE.MatchString(string(args))
	default:
		return isIgnored(verb)
	}
}

func (s *scanner) require(args string) bool {
	path, v, _ := strings.Cut(args, " ")
	_, major, ok := module.SplitPathVersion(path)
	if !ok || path == "" || v == "" || module.CanonicalVersion(v) != v || module.CheckPathMajor(v, major) != nil {
		return false
	}
	s.Require = append(s.Require, module.Version{Path: path, Version: v})
	return true
}
