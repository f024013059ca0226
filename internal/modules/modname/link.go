package modname

import (
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// link is user input split into the parts of a URL. A plain module name has no scheme.
type link struct {
	scheme   string
	proxy    bool     // the host is probably a module proxy: an HTTP(S) host that has a port, or is an IP address or localhost
	elements []string // the host, without user and port, followed by the path elements
	version  string   // from the query or fragment
}

var (
	// scp matches the [user@]host:path syntax of git and ssh, and also git@host/path.
	scp = regexp.MustCompile(`^(?:[\w-]+@)?([\w-]+(?:\.[\w-]+)+):/?([^\d/].*)$|^git@([\w-]+(?:\.[\w-]+)+)/(.*)$`)
	// hostPort matches a URL that has a port but no scheme.
	hostPort = regexp.MustCompile(`^(?:[\w.-]+|\[[0-9a-fA-F:.]+\]):[0-9]+(/|$)`)
)

// docSites are documentation hosts whose URL paths are import paths.
var docSites = map[string]bool{"pkg.go.dev": true, "godoc.org": true}

// publicHosts maps well-known module hosts to the number of elements in their repository paths, or
// to 0 if that varies. In a URL such as https://proxy.example/github.com/a/b, the module path
// starts at the well-known host.
var publicHosts = map[string]int{
	"github.com": 3, "bitbucket.org": 3, "codeberg.org": 3, "git.sr.ht": 3,
	"gitlab.com": 0, "golang.org": 0, "google.golang.org": 0, "gopkg.in": 0, "go.uber.org": 0, "k8s.io": 0,
}

func parseLink(text string) (l link, err *Error) {
	rest := l.cutScheme(strings.ReplaceAll(text, `\`, "/"))
	rest, fragment, hasFragment := strings.Cut(rest, "#")
	rest, query, _ := strings.Cut(rest, "?")
	switch {
	case l.scheme == "file":
		return l, &Error{Reason: "a directory is not a module path"}
	case hasFragment && fragment == "":
		return l, &Error{Reason: "nothing follows #", Suggestions: suggestParsed(rest)}
	case versionLike.MatchString(fragment), l.scheme != "" && !l.web() && !strings.Contains(fragment, "="): // npm and pip put the version in the fragment
		l.version = fragment
	case hasFragment && l.scheme == "":
		return l, &Error{Reason: "the version must follow @, not #", Suggestions: suggestParsed(rest)}
	default:
		l.version, err = queryVersion(query)
	}
	if decoded, decodeErr := url.PathUnescape(rest); decodeErr == nil {
		rest = decoded
	} else if err == nil {
		err = &Error{Reason: rootCause(decodeErr)}
	}
	if l.scheme != "" {
		rest, l.proxy = cleanHost(rest)
		l.proxy = l.proxy && l.web()
	} else if first, after, ok := strings.Cut(rest, "/pkg/mod/"); ok && !strings.Contains(first, ".") { // a path in GOMODCACHE
		rest = strings.TrimPrefix(after, "cache/download/")
	}
	l.elements = strings.Split(strings.TrimLeft(rest, "/"), "/")
	if host, ok := strings.CutPrefix(l.elements[0], "www."); ok && publicHosts[host] > 0 {
		l.elements[0] = host
	}
	return l, err
}

// cutScheme sets l.scheme and returns the rest of text. The scheme may be implied: ssh by scp
// syntax, or http by a port.
func (l *link) cutScheme(text string) string {
	if scheme, rest, ok := strings.Cut(text, "://"); ok {
		l.scheme = strings.ToLower(scheme)
		return rest
	}
	if m := scp.FindStringSubmatch(text); m != nil {
		l.scheme = "ssh"
		return m[1] + m[3] + "/" + m[2] + m[4]
	}
	if hostPort.MatchString(text) {
		l.scheme = "http"
	}
	return text
}

func (l *link) web() bool { return l.scheme == "http" || l.scheme == "https" }

// suggestParsed returns the normalized form of text as a suggestion, or nil if text is invalid.
func suggestParsed(text string) []string {
	n, err := parse(text)
	if err != nil {
		return nil
	}
	return []string{n.String()}
}

// cleanHost lowercases the host and removes its user and port. The second result reports whether
// the host looks like a proxy: it had a port, or is an IP address or localhost.
func cleanHost(rest string) (cleaned string, proxy bool) {
	host, path, _ := strings.Cut(rest, "/")
	if i := strings.LastIndexByte(host, '@'); i >= 0 && !versionLike.MatchString(host[i+1:]) {
		host = host[i+1:]
	}
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	name = strings.ToLower(name)
	return name + "/" + path, port != "" || net.ParseIP(name) != nil || name == "localhost" || strings.HasSuffix(name, ".localhost")
}

// refKeys are the query parameters in which code hosts put a version.
var refKeys = []string{"ref", "tag", "version", "at", "h", "rev"}

// queryVersion returns the version in a URL query, or "" if there is none.
func queryVersion(query string) (string, *Error) {
	for part := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(part, "=")
		if !slices.Contains(refKeys, key) {
			continue
		}
		value, err := url.QueryUnescape(value)
		if err != nil || value == "" {
			return "", &Error{Reason: "no version after " + key + "="}
		}
		return strings.TrimPrefix(strings.TrimPrefix(value, "GT"), "GB"), nil // Azure DevOps prefixes tags with GT and branches with GB
	}
	return "", nil
}

// name returns the module, version or request that l refers to.
func (l *link) name() (Name, *Error) {
	if n, err := l.request(); err != errOtherKind {
		return n, err
	}
	if from := l.moduleStart(); from > 0 {
		return l.module(strings.Join(l.elements[from:], "/"))
	}
	if n, err := l.page(); err != errOtherKind {
		return n, err
	}
	text := strings.Join(l.elements, "/")
	if l.scheme != "" { // possibly a clone URL
		path, version, at := strings.Cut(text, "@")
		text = strings.TrimSuffix(strings.TrimSuffix(path, "/"), ".git")
		if at {
			text += "@" + version
		}
	}
	return l.module(text)
}

// moduleStart returns the index in l.elements at which the module path starts, after the host of a
// proxy or documentation site if there is one.
func (l *link) moduleStart() int {
	hasPublicHost := false
	if len(l.elements) > 2 && l.web() {
		_, hasPublicHost = publicHosts[l.elements[1]]
	}
	switch {
	case hasPublicHost, len(l.elements) > 1 && docSites[l.elements[0]]:
		return 1
	case !l.proxy:
		return 0
	case len(l.elements) > 3 && l.elements[1] == "-" && l.elements[2] == "m": // ringmod's web UI
		return 3
	default:
		return 1
	}
}

// errOtherKind means that the link is not of the kind being parsed, so the next parser should run.
var errOtherKind = &Error{}

// request parses l as the path or URL of a GOPROXY request.
func (l *link) request() (Name, *Error) {
	text := strings.Join(l.elements, "/")
	if l.scheme != "" && len(l.elements) > 1 && l.elements[1] == "sumdb" {
		text = strings.Join(l.elements[1:], "/")
	}
	if strings.HasPrefix(text, "sumdb/") {
		return fromTarget(text)
	}
	i := slices.IndexFunc(l.elements, func(e string) bool { return e == "@v" || e == "@latest" })
	if i < 0 {
		return Name{}, errOtherKind
	}
	from := 0
	if l.scheme != "" {
		for from = 1; from < i-1 && !strings.Contains(l.elements[from], "."); from++ { // skip the proxy's base path
		}
	}
	if from >= i {
		return Name{}, &Error{Reason: "no module before " + l.elements[i]}
	}
	return newRequest(strings.Join(l.elements[from:i], "/"), "/"+strings.TrimSuffix(strings.Join(l.elements[i:], "/"), "/"))
}

// module parses MODULE, MODULE@VERSION or the prefix pattern DIR/... (all modules at or below DIR).
// A package path after the version, as in documentation links, is ignored.
func (l *link) module(text string) (Name, *Error) {
	text = strings.TrimSuffix(text, "/")
	path, version, at := strings.Cut(text, "@")
	if dir, ok := strings.CutSuffix(text, "/..."); ok {
		if at {
			return Name{}, &Error{Reason: "a version requires a single module, not a pattern", Suggestions: append(suggest(path, strings.TrimSuffix(version, "/...")), suggestParsed(path+"/...")...)}
		}
		return newPrefix(dir)
	}
	switch {
	case at && path == "":
		return Name{}, &Error{Reason: "no module before @"}
	case at && version == "":
		return Name{}, &Error{Reason: "no version after @; omit the @ for the whole module"}
	case !at:
		version = l.version
	}
	if dir, rest, ok := strings.Cut(path, "/..."); ok && rest == "" { // a package pattern, as in go get MODULE/...@VERSION
		return Name{}, &Error{Reason: "a version requires a single module, not a pattern", Suggestions: suggest(dir, version)}
	}
	version = strings.TrimPrefix(version, "refs/")
	version = strings.TrimPrefix(strings.TrimPrefix(version, "tags/"), "heads/")
	if strings.Contains(version, "/") {
		if first, _, _ := strings.Cut(version, "/"); isVersion(first) {
			version = first
		}
	}
	n, err := newName(path, version)
	if first, _, _ := strings.Cut(path, "/"); err != nil && path != "" && !strings.Contains(first, ".") {
		l.adjustError(err, path, version)
	}
	return n, err
}

// adjustError improves err for a path that lacks a host because the link's host was treated as a
// proxy or documentation site and removed. If the supposed proxy has a domain name, it may really
// be a code host, so host/path is suggested.
func (l *link) adjustError(err *Error, path, version string) {
	host := l.elements[0]
	switch {
	case docSites[host]:
		err.Reason, err.Suggestions = "a standard library package is not in a module", nil
	case l.proxy && (net.ParseIP(host) != nil || !strings.Contains(host, ".")):
		err.Suggestions = nil
	case l.proxy:
		err.Suggestions = suggest(host+"/"+path, version)
	}
}

// views holds the URL path elements, such as "tree", that come between a repository and a version.
// The value is true if a branch or commit may appear in place of the version.
var views = map[string]bool{
	"tree": true, "blob": true, "blame": true, "commit": true, "commits": true, "edit": true, "raw": true,
	"src": false, "releases": false, "tags": false, "refs": false, "archive": false, "log": false, "zipball": false, "tarball": false,
}

// refQualifiers are path elements that may come between an element like "tree" and the version.
var refQualifiers = []string{"tag", "tags", "refs", "heads", "branch", "commit", "download"}

// overviews are the path elements of repository pages that do not refer to a version.
var overviews = []string{
	"actions", "branches", "compare", "discussions", "graphs", "issues", "merge_requests", "network", "packages", "projects", "pull", "pulls",
	"pulse", "releases", "security", "settings", "tags", "wiki",
}

// page parses l as a link to a repository page on a code host. A link without a scheme must contain
// a version, because it could otherwise be a package path.
func (l *link) page() (Name, *Error) {
	root, rest, certain := l.repository()
	if len(rest) == 0 || strings.Contains(root, "@") {
		return Name{}, errOtherKind
	}
	branch, isView := views[rest[0]]
	ref := rest
	if isView {
		ref = ref[1:]
	}
	for isView && len(ref) > 0 && slices.Contains(refQualifiers, ref[0]) {
		branch, ref = true, ref[1:]
	}
	branch = branch || isView && slices.Equal(ref, []string{"latest"})
	if i := slices.IndexFunc(ref, isVersion); isView && i >= 0 {
		return fromTag(root, strings.Join(ref[:i], "/"), trimArchiveExt(ref[i]))
	}
	switch {
	case l.scheme == "":
		return Name{}, errOtherKind
	case isView && slices.Equal(ref, []string{""}):
		return Name{}, &Error{Reason: fmt.Sprintf("no version after %q", strings.Join(rest, "/"))}
	case certain && slices.Contains(overviews, rest[0]) && (!isView || len(ref) == 0):
		return Name{}, &Error{Reason: "this page does not name a version", Suggestions: []string{root}}
	case branch && len(ref) > 0:
		return fromBranch(root, ref, rest[0])
	default:
		return Name{}, errOtherKind
	}
}

// repository splits l into the repository path and the remaining elements. The last result is false
// if the split had to be guessed from an element such as "tree".
func (l *link) repository() (root string, rest []string, certain bool) {
	from := slices.IndexFunc(l.elements, func(e string) bool { return e == "-" || e == "+" })
	if from > 1 { // GitLab, Gitiles
		return strings.Join(l.elements[:from], "/"), l.elements[from+1:], true
	}
	certain = publicHosts[l.elements[0]] > 0
	for from = 3; !certain && from < len(l.elements); from++ {
		if _, isView := views[l.elements[from]]; isView {
			break
		}
	}
	if !l.web() && l.scheme != "" || from >= len(l.elements) {
		return "", nil, false
	}
	return strings.Join(l.elements[:from], "/"), l.elements[from:], certain
}

func isVersion(element string) bool {
	version := trimArchiveExt(element)
	return version != "" && module.CanonicalVersion(version) == version
}

func trimArchiveExt(file string) string {
	for _, ext := range [...]string{".tar.gz", ".tar.bz2", ".zip"} {
		file = strings.TrimSuffix(file, ext)
	}
	return file
}

// fromTag returns the module version for the git tag dir/version in the repository at path root.
// dir is the module's subdirectory, or "" (see go.dev/ref/mod#vcs-version).
func fromTag(root, dir, version string) (Name, *Error) {
	if dir == "" {
		return newName(root, version)
	}
	n, err := newName(root+"/"+dir, version)
	if err != nil && len(err.Suggestions) > 0 { // a module in a subdirectory has a go.mod, so its path must end in the major version
		return parse(err.Suggestions[0])
	}
	return n, err
}

// fromBranch returns the module at the branch or commit ref[0]. In a /tree/ link, further elements
// are an error: they could be part of the branch name or the directory of another module.
func fromBranch(root string, ref []string, view string) (Name, *Error) {
	n, err := newName(root, ref[0])
	dir := strings.TrimSuffix(strings.Join(ref[1:], "/"), "/")
	if err == nil && dir != "" && view == "tree" {
		return Name{}, &Error{Reason: "ambiguous: either a directory, which may be another module, or a branch with a slash, for which you must name the commit", Suggestions: []string{n.String(), root + "/" + dir}}
	}
	return n, err
}
