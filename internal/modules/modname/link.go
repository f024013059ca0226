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

// link is a text taken apart like a URL. One without a scheme is a plain name.
type link struct {
	scheme   string
	proxy    bool     // its host is that of a proxy: it has a port, or is this machine
	elements []string // host, without user and port, and path
	version  string   // named behind ? or #
}

var (
	// scp is host:path as git and ssh take it, behind git@ also with a slash for the colon.
	scp = regexp.MustCompile(`^(?:[\w-]+@)?([\w-]+(?:\.[\w-]+)+):/?([^\d/].*)$|^git@([\w-]+(?:\.[\w-]+)+)/(.*)$`)
	// port is that of a URL without its scheme.
	hostPort = regexp.MustCompile(`^(?:[\w.-]+|\[[0-9a-fA-F:.]+\]):[0-9]+(/|$)`)
)

// sites have pages about modules, under the paths of these.
var docSites = map[string]bool{"pkg.go.dev": true, "godoc.org": true}

// homes are hosts of public modules, with how many elements the path of a repository has where
// that is the same for all. As a folder of another host they begin the path of the
// module that a page is about.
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
	case versionLike.MatchString(fragment), l.scheme != "" && !l.web() && !strings.Contains(fragment, "="): // as npm and pip write it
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
	} else if first, after, ok := strings.Cut(rest, "/pkg/mod/"); ok && !strings.Contains(first, ".") { // GOMODCACHE
		rest = strings.TrimPrefix(after, "cache/download/")
	}
	l.elements = strings.Split(strings.TrimLeft(rest, "/"), "/")
	if host, ok := strings.CutPrefix(l.elements[0], "www."); ok && publicHosts[host] > 0 {
		l.elements[0] = host
	}
	return l, err
}

// openScheme reads the scheme, also where it is left out, and returns the rest of a text.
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

// web reports whether the link is for a browser, not for git.
func (l *link) web() bool { return l.scheme == "http" || l.scheme == "https" }

// instead returns the name that text is without more, where it is one.
func suggestParsed(text string) []string {
	n, err := parse(text)
	if err != nil {
		return nil
	}
	return []string{n.String()}
}

// openHost takes user and port off the host. proxy says that there was a port, or that the host
// is this machine.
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

// refKeys are the parameters by which code hosts name a version in a URL.
var refKeys = []string{"ref", "tag", "version", "at", "h", "rev"}

// hinted returns the version that the query of a URL names.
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
		return strings.TrimPrefix(strings.TrimPrefix(value, "GT"), "GB"), nil // Azure DevOps marks tags and branches
	}
	return "", nil
}

// name returns what the link leads to.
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
	if l.scheme != "" { // the URL of a repository, from which it is cloned
		path, version, at := strings.Cut(text, "@")
		text = strings.TrimSuffix(strings.TrimSuffix(path, "/"), ".git")
		if at {
			text += "@" + version
		}
	}
	return l.module(text)
}

// start returns the element at which the module begins: behind the host of a proxy or of a
// site with pages about modules.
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
	case len(l.elements) > 3 && l.elements[1] == "-" && l.elements[2] == "m": // our own pages
		return 3
	default:
		return 1
	}
}

// errOther says that a link is of another kind.
var errOtherKind = &Error{}

// request reads the path or URL of a request to a proxy.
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
		for from = 1; from < i-1 && !strings.Contains(l.elements[from], "."); from++ { // the proxy's own path
		}
	}
	if from >= i {
		return Name{}, &Error{Reason: "no module before " + l.elements[i]}
	}
	return newRequest(strings.Join(l.elements[from:i], "/"), "/"+strings.TrimSuffix(strings.Join(l.elements[i:], "/"), "/"))
}

// module reads MODULE, MODULE@VERSION, and DIR/... for all modules below a path. A package
// may stand behind the version, as in links to its documentation.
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
	if dir, rest, ok := strings.Cut(path, "/..."); ok && rest == "" { // packages, as go get takes them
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

// mend proposes what may have been meant by a path without a host that followed one in the
// link: that host may be a code host on a port of its own.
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

// views are the words behind the path of a repository in links to one version of it. Those
// that are true may lead to a branch or commit as well.
var views = map[string]bool{
	"tree": true, "blob": true, "blame": true, "commit": true, "commits": true, "edit": true, "raw": true,
	"src": false, "releases": false, "tags": false, "refs": false, "archive": false, "log": false, "zipball": false, "tarball": false,
}

// kinds may stand between such a word and the name of a version.
var refQualifiers = []string{"tag", "tags", "refs", "heads", "branch", "commit", "download"}

// overviews are the words in links to the pages of a repository that are about no version.
var overviews = []string{
	"actions", "branches", "compare", "discussions", "graphs", "issues", "merge_requests", "network", "packages", "projects", "pull", "pulls",
	"pulse", "releases", "security", "settings", "tags", "wiki",
}

// page reads a link to what a code host shows of a repository.
// Without a scheme the text must name a version, as it may be the path of a package.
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

// repository parts the elements into the path of a repository and what is behind it. sure is
// false where that is guessed from what is behind it.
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

// unpacked returns the version that an archive is named after.
func trimArchiveExt(file string) string {
	for _, ext := range [...]string{".tar.gz", ".tar.bz2", ".zip"} {
		file = strings.TrimSuffix(file, ext)
	}
	return file
}

// tagged returns the module of a tag, which begins with the module's folder where it has one
// (go.dev/ref/mod#vcs-version).
func fromTag(root, dir, version string) (Name, *Error) {
	if dir == "" {
		return newName(root, version)
	}
	n, err := newName(root+"/"+dir, version)
	if err != nil && len(err.Suggestions) > 0 { // it has a go.mod, so that its path ends in the major version
		return parse(err.Suggestions[0])
	}
	return n, err
}

// branched returns the module at a branch or commit. What follows may be part of the
// branch's name, or the folder of another module.
func fromBranch(root string, ref []string, view string) (Name, *Error) {
	n, err := newName(root, ref[0])
	dir := strings.TrimSuffix(strings.Join(ref[1:], "/"), "/")
	if err == nil && dir != "" && view == "tree" {
		return Name{}, &Error{Reason: "ambiguous: either a directory, which may be another module, or a branch with a slash, for which you must name the commit", Suggestions: []string{n.String(), root + "/" + dir}}
	}
	return n, err
}
