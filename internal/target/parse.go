package target

import (
	"errors"
	"strings"
	"unicode"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
)

// Maximum lengths in bytes, so that a target is usable as a file name. They leave room for the
// suffixes that the store appends, on file systems that allow 255 bytes per element.
const (
	maxElement = 240
	maxName    = 2048
)

var (
	errForm       = errors.New("not of the form <module>/@v/list, <module>/@latest, <module>/@v/<version>.{info,mod,zip} or sumdb/<name>/…")
	errUnclean    = errors.New("path has an empty, \".\" or \"..\" element, a backslash or a control character")
	errLong       = errors.New("name is too long for a file system")
	errSumdb      = errors.New("not a checksum database request (supported, latest, lookup/…, tile/…)")
	errNotVersion = errors.New("only canonical versions have this file")
	errTile       = errors.New("invalid tile path")
	errNoVersion  = errors.New("no version after @")
)

// Parse parses an escaped target: a request path, URL-decoded once, without its leading slash.
// Errors are of type *Error.
func Parse(name string) (Target, error) {
	t, err := parse(name)
	if err != nil {
		unrecognized := errors.Is(err, errForm) || errors.Is(err, errUnclean)
		return Target{}, &Error{Target: name, Unrecognized: unrecognized, Suggestion: correctCase(name), Err: err}
	}
	t.name = name
	return t, nil
}

// MustParse is like Parse but panics on error. It is for constant names, as in tests.
func MustParse(name string) Target {
	t, err := Parse(name)
	if err != nil {
		panic(err)
	}
	return t
}

// correctCase lowercases the host of name and escapes all other uppercase letters. It returns "" if
// the result is not a valid target.
func correctCase(name string) string {
	host, rest, _ := strings.Cut(name, "/")
	corrected := strings.ToLower(host) + "/" + Escape(rest)
	if _, err := parse(corrected); err != nil {
		return ""
	}
	return corrected
}

func parse(name string) (Target, error) {
	if err := checkElements(name); err != nil {
		return Target{}, err
	}
	if rest, ok := strings.CutPrefix(name, "sumdb/"); ok {
		return parseSumdb(rest)
	}
	if escaped, ok := strings.CutSuffix(name, "/@latest"); ok {
		path, err := unescapePath(escaped)
		return Target{Kind: Latest, Path: path}, err
	}
	escaped, file, ok := strings.Cut(name, "/@v/")
	if !ok || strings.Contains(file, "/") {
		return Target{}, errForm
	}
	path, err := unescapePath(escaped)
	if err != nil {
		return Target{}, err
	}
	if file == "list" {
		return Target{Kind: List, Path: path}, nil
	}
	return parseFile(path, file)
}

// unescapePath is like module.UnescapePath, but does not copy a path that has no escapes.
func unescapePath(escaped string) (string, error) {
	if path, err := module.EscapePath(escaped); err == nil && path == escaped {
		return path, nil
	}
	return module.UnescapePath(escaped)
}

// unescapeVersion is like module.UnescapeVersion, but does not copy a version that has no escapes.
func unescapeVersion(escaped string) (string, error) {
	if version, err := module.EscapeVersion(escaped); err == nil && version == escaped {
		return version, nil
	}
	return module.UnescapeVersion(escaped)
}

// checkElements rejects a name that is too long or could escape the directory that it is joined to.
func checkElements(name string) error {
	if len(name) > maxName {
		return errLong
	}
	for element := range strings.SplitSeq(name, "/") {
		if element == "" || element == "." || element == ".." {
			return errUnclean
		}
		if len(element) > maxElement {
			return errLong
		}
	}
	for _, c := range []byte(name) {
		if c < ' ' || c == 0x7f || c == '\\' {
			return errUnclean
		}
	}
	return nil
}

// parseFile parses <escaped version>.<ext>. The .info of a non-canonical version is a Query.
func parseFile(path, file string) (Target, error) {
	dot := strings.LastIndexByte(file, '.')
	if dot < 0 {
		return Target{}, errForm
	}
	var kind Kind
	switch file[dot:] {
	case ".info":
		kind = Info
	case ".mod":
		kind = Mod
	case ".zip":
		kind = Zip
	default:
		return Target{}, errForm
	}
	version, err := unescapeVersion(file[:dot])
	if err != nil {
		return Target{}, err
	}
	if checkCanonical(path, version) != nil {
		if kind != Info {
			return Target{}, &module.InvalidVersionError{Version: version, Err: errNotVersion}
		}
		kind = Query
	}
	return Target{Kind: kind, Path: path, Version: version}, nil
}

// checkCanonical returns an error unless version is canonical and matches path's major version.
func checkCanonical(path, version string) error {
	if module.CanonicalVersion(version) != version {
		return errNotVersion
	}
	_, major, _ := module.SplitPathVersion(path)
	return module.CheckPathMajor(version, major)
}

// parseSumdb parses the text after "sumdb/". The database name may contain slashes, so it is taken
// to be everything before the operation (supported, latest, tile or lookup).
func parseSumdb(rest string) (Target, error) {
	for _, op := range []struct {
		suffix string
		kind   Kind
	}{{"/supported", SumdbSupported}, {"/latest", SumdbLatest}} {
		db, ok := strings.CutSuffix(rest, op.suffix)
		if ok && !strings.Contains(db, "/lookup/") && !strings.Contains(db, "/tile/") {
			return Target{Kind: op.kind, DB: db, Rest: op.suffix[1:]}, nil
		}
	}
	if db, tile, ok := strings.Cut(rest, "/tile/"); ok && !strings.Contains(db, "/lookup/") {
		return Target{Kind: SumdbTile, DB: db, Rest: "tile/" + tile}, checkTile("tile/" + tile)
	}
	db, escaped, ok := strings.Cut(rest, "/lookup/")
	if !ok {
		return Target{}, errSumdb
	}
	return parseLookup(db, escaped)
}

func parseLookup(db, escaped string) (Target, error) {
	escapedPath, escapedVersion, ok := strings.Cut(escaped, "@")
	if !ok || strings.Contains(escapedVersion, "/") {
		return Target{}, errNoVersion
	}
	path, err := unescapePath(escapedPath)
	if err != nil {
		return Target{}, err
	}
	version, err := unescapeVersion(escapedVersion)
	if err != nil {
		return Target{}, err
	}
	if module.CanonicalVersion(version) != version {
		return Target{}, &module.InvalidVersionError{Version: version, Err: errNotVersion}
	}
	return Target{Kind: SumdbLookup, Path: path, Version: version, DB: db, Rest: "lookup/" + escaped}, nil
}

// checkTile accepts only canonical tile paths, including data tiles, of the standard height 8.
func checkTile(path string) error {
	tile, err := tlog.ParseTilePath(path)
	if err != nil || tile.H != 8 || tile.Path() != path {
		return errTile
	}
	return nil
}

// Escape returns text in GOPROXY encoding, in which "A" becomes "!a". Unlike module.EscapePath, it
// accepts any text.
func Escape(text string) string {
	if !strings.ContainsFunc(text, unicode.IsUpper) {
		return text
	}
	var b strings.Builder
	b.Grow(len(text) + 8)
	for _, c := range []byte(text) {
		if 'A' <= c && c <= 'Z' {
			b.WriteByte('!')
			c += 'a' - 'A'
		}
		b.WriteByte(c)
	}
	return b.String()
}
