package modlist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

// addJSON reads the -json output of go commands: concatenated objects, or an array of them.
func (l *List) addJSON(data []byte) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	for {
		var v any
		err := dec.Decode(&v)
		if errors.Is(err, io.EOF) {
			return nil
		}
		offset := dec.InputOffset()
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			offset = syntax.Offset
		}
		if err != nil {
			err = fmt.Errorf("invalid go command JSON output: %w", err)
		} else {
			err = l.addValue(v)
		}
		if err != nil {
			return l.errorAt(1+bytes.Count(data[:min(offset, int64(len(data)))], []byte("\n")), err)
		}
	}
}

func (l *List) addValue(v any) error {
	switch v := v.(type) {
	case []any:
		for _, elem := range v {
			if err := l.addValue(elem); err != nil {
				return err
			}
		}
		return nil
	case string:
		return l.addText(v)
	case map[string]any:
		return l.addObject(v)
	default:
		return fmt.Errorf("%v is not a valid module version", v)
	}
}

func (l *List) addText(text string) error {
	n, err := modname.Parse(text)
	if err != nil {
		return err
	}
	return l.AddName(n)
}

// addObject adds the modules in a JSON object that describes a module, package, binary or go.mod.
func (l *List) addObject(o map[string]any) error {
	l.noteError(o)
	_, hasMain := o["Main"].(map[string]any)
	_, hasModule := o["Module"].(map[string]any)
	switch {
	case hasMain || strings.HasPrefix(firstString(o, "GoVersion"), "go"):
		var info debug.BuildInfo
		if err := convert(o, &info); err != nil {
			return err
		}
		return l.addBuildInfo(info.Path, &info)
	case o["ImportPath"] != nil:
		l.addPackage(o)
	case l.sources != nil && (o["Require"] != nil || hasModule && o["Go"] != nil):
		return l.addGoModObject(o)
	}
	path := firstString(o, "Path", "path", "module")
	replacement, replaced := o["Replace"].(map[string]any)
	if replaced {
		o = replacement
		l.noteError(o)
	}
	switch m := (module.Version{Path: firstString(o, "Path", "path", "module"), Version: firstString(o, "Version", "version")}); {
	case m.Path == "":
	case isCanonical(m):
		l.Want(m, true)
	case m.Version != "" && m.Version != devel:
		return l.addValue(m.String())
	case replaced:
		l.sources.skipDirectory(path, m.Path)
	case o["Main"] == true:
		l.sources.skipMain()
	default:
		l.sources.addGap("%s has no version for %s: add the version", l.file, m.Path)
	}
	for _, key := range [...]string{"Module", "Require", "Deps"} {
		inner, ok := o[key].([]any)
		if !ok {
			inner = []any{o[key]}
		}
		for _, elem := range inner {
			if object, ok := elem.(map[string]any); ok { // skip other values, such as the import paths in a package's Deps
				if err := l.addObject(object); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// noteError adds a gap if "go list -e" or "go mod download" could not load a module or package,
// because the output may then lack its dependencies.
func (l *List) noteError(o map[string]any) {
	if o["Error"] != nil || o["DepsErrors"] != nil || o["Incomplete"] == true {
		l.sources.addGap("%s reports an error for %s, so dependencies may be missing: correct the error", l.file, firstString(o, "ImportPath", "Path"))
	}
}

// addPackage records a package from "go list -json", which names the modules of its dependencies
// only with -deps.
func (l *List) addPackage(o map[string]any) {
	path := firstString(o, "ImportPath")
	l.packages[path] = o["Module"] != nil || o["Standard"] == true || path == filesPackage
	deps, _ := o["Deps"].([]any)
	for _, dep := range deps {
		name, _ := dep.(string)
		if host, _, _ := strings.Cut(name, "/"); strings.Contains(host, ".") && !l.packages[name] {
			l.packages[name] = false
		}
	}
}

// addGoModObject adds the output of "go mod edit -json" as a main module.
func (l *List) addGoModObject(o map[string]any) error {
	var doc struct {
		Module           module.Version
		Go               string
		Require, Exclude []module.Version
		Replace          []struct{ Old, New module.Version }
	}
	if err := convert(o, &doc); err != nil {
		return err
	}
	f := &modfile.File{Module: &modfile.Module{Mod: doc.Module}}
	if doc.Go != "" {
		f.Go = &modfile.Go{Version: doc.Go}
	}
	for _, m := range doc.Require {
		if m.Version == "" || module.CanonicalVersion(m.Version) != m.Version {
			return fmt.Errorf("%s is not an exact version: run 'go mod tidy'", m)
		}
		f.Require = append(f.Require, &modfile.Require{Mod: m})
	}
	for _, m := range doc.Exclude {
		f.Exclude = append(f.Exclude, &modfile.Exclude{Mod: m})
	}
	for _, r := range doc.Replace {
		if module.CanonicalVersion(r.New.Version) != r.New.Version {
			return fmt.Errorf("%s is not an exact version: run 'go mod tidy'", r.New)
		}
		f.Replace = append(f.Replace, &modfile.Replace{Old: r.Old, New: r.New})
	}
	l.builds = append(l.builds, newBuild().addMain(".", f))
	l.sources.skipMain()
	return nil
}

// convert decodes a JSON object into the struct that to points to.
func convert(o map[string]any, to any) error {
	data, err := json.Marshal(o)
	if err == nil {
		err = json.Unmarshal(data, to)
	}
	if err != nil {
		return fmt.Errorf("invalid go command JSON output: %w", err)
	}
	return nil
}

func firstString(o map[string]any, keys ...string) string {
	for _, key := range keys {
		if s, ok := o[key].(string); ok {
			return s
		}
	}
	return ""
}
