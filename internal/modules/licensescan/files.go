package licensescan

import (
	"archive/zip"
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
)

var (
	// licenseName matches LICENSE, LICENCE.md, COPYING.LESSER, LICENSE-APACHE, MIT-LICENSE and the like.
	licenseName = regexp.MustCompile(`^([a-z0-9._-]+[-_.]|_)?((un)?licen[cs]e|copying3?)([-_.].*)?$`)
	// otherName matches the names that look like licenses but denote code, data, reports on
	// dependencies, templates of file headers, or the terms of documentation and artwork.
	otherName = regexp.MustCompile(`\.(go|c|h|cc|cpp|s|rs|py|rb|js|ts|java|sh|bash|ps1|bat|mk|bzl|bazel|proto|json|ya?ml|toml|xml|csv|cfg|conf|ini|tmpl|tpl|template|golden|png|svg|css|pem|key)$` +
		`|(^|[-_.])(docs?|documentation|logos?|icons?|images?|artwork|fonts?|header|boilerplate|third[-_]?party|3rd[-_]?party|dependencies|check|checker|report|policy)([-_.]|$)`)
)

type licenseFile struct {
	*zip.File

	name        string // relative to the module root
	besideReuse bool   // its directory also has LICENSES, to which it may only refer
}

// selectFiles returns the license files that cover code, those of the root first. It also reports
// whether there is one for the root.
func selectFiles(all []*zip.File, prefix string) (files []licenseFile, licensed bool) {
	// By directory: its own license files, and those in its LICENSES directory, as in the REUSE specification.
	own, reuse := map[string][]licenseFile{}, map[string][]licenseFile{}
	hasCode := map[string]bool{".": true}
	names := sync.OnceValue(func() map[string]bool {
		set := map[string]bool{}
		for _, f := range all {
			set[f.Name] = true
		}
		return set
	})
	var code []*zip.File
	for _, f := range all {
		name, ok := strings.CutPrefix(f.Name, prefix)
		if !ok || name == "" || strings.HasSuffix(name, "/") {
			continue
		}
		dir, base := path.Dir(name), strings.ToLower(path.Base(name))
		switch {
		case isCode(name):
			code = append(code, f)
			for ; !hasCode[dir]; dir = path.Dir(dir) {
				hasCode[dir] = true
			}
		case path.Base(dir) == "LICENSES":
			reuse[path.Dir(dir)] = append(reuse[path.Dir(dir)], licenseFile{File: f, name: name})
		case isAnnotations(f.Name), isCode(strings.TrimSuffix(name, ".license")):
			code = append(code, f)
		case isSidecar(f.Name, names):
		case (strings.Contains(base, "licen") || strings.Contains(base, "copying")) && licenseName.MatchString(base) && !otherName.MatchString(base):
			own[dir] = append(own[dir], licenseFile{File: f, name: name})
		}
	}
	declared := sync.OnceValue(func() func(string) bool { return declaredIn(code) })
	for dir := range hasCode {
		listed := slices.DeleteFunc(slices.Clone(reuse[dir]), func(f licenseFile) bool {
			id := strings.TrimSuffix(strings.TrimSuffix(path.Base(f.name), ".txt"), ".md")
			return IsException(id) || own[dir] != nil && Canonical(id) == "" || contentLicense.MatchString(id) && !strings.Contains(id, "-NC") && !declared()(id)
		})
		if len(listed) == 0 && own[dir] == nil {
			listed = reuse[dir]
		}
		for _, f := range own[dir] {
			f.besideReuse = len(listed) > 0
			files = append(files, f)
		}
		files = append(files, listed...)
	}
	slices.SortFunc(files, func(a, b licenseFile) int {
		return cmp.Or(cmp.Compare(strings.Count(a.name, "/"), strings.Count(b.name, "/")), strings.Compare(a.name, b.name))
	})
	return files, own["."] != nil || reuse["."] != nil
}

// isCode reports whether a file can become part of a program that depends on the module.
func isCode(name string) bool {
	switch path.Ext(name) {
	case ".go", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".m", ".s", ".S", ".syso", ".a":
		return !strings.HasSuffix(name, "_test.go") && !strings.Contains("/"+name, "/testdata/")
	}
	return false
}

// isSidecar reports whether a file is the REUSE header of another. The other one may be missing from the zip.
func isSidecar(name string, names func() map[string]bool) bool {
	other, ok := strings.CutSuffix(name, ".license")
	return ok && (names()[other] || strings.ContainsFunc(path.Ext(other), unicode.IsLetter) && Canonical(path.Base(other)) == "")
}

var (
	// contentLicense matches the licenses that are meant for documents, pictures, fonts and data.
	contentLicense = regexp.MustCompile(`^(CC-BY|CC0|GFDL|OFL)-`)
	spdxTag        = regexp.MustCompile(`SPDX-License-Identifier:([\w.+() \t-]+)`)
)

// declaredIn returns a predicate for the identifiers that headers and annotations give to code. It accepts all if the headers cannot be read.
func declaredIn(code []*zip.File) func(id string) bool {
	const maxHeaders, headerSize = 20_000, 2 << 10
	tags := map[string]bool{}
	for _, f := range code {
		limit := int64(headerSize)
		if isAnnotations(f.Name) {
			limit = maxText
		}
		header, err := readFile(f, limit)
		if err != nil || len(code) > maxHeaders {
			return func(string) bool { return true }
		}
		if isAnnotations(f.Name) {
			for _, id := range annotatedOnCode(string(header)) {
				tags[id] = true
			}
			continue
		}
		for _, tag := range spdxTag.FindAllSubmatch(header, -1) {
			for _, word := range Words(string(tag[1])) {
				tags[word] = true
			}
		}
	}
	return func(id string) bool { return tags[id] }
}

func isAnnotations(name string) bool {
	return strings.HasSuffix(name, "/REUSE.toml") || strings.HasSuffix(name, "/.reuse/dep5")
}

var (
	annotationStart = regexp.MustCompile(`(?m)^(\[\[annotations|Files:)`)
	codePattern     = regexp.MustCompile(`\.(go|c|h|s)["'\s]|["'\s][*/]+["'\s]`)
	identifier      = regexp.MustCompile(`[\w.-]+`)
)

// annotatedOnCode returns the words of the annotations that name source files or all files.
func annotatedOnCode(text string) (words []string) {
	for _, annotation := range annotationStart.Split(text, -1) {
		if codePattern.MatchString(annotation) {
			words = append(words, identifier.FindAllString(annotation, -1)...)
		}
	}
	return words
}
