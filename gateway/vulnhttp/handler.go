// Package vulnhttp serves a snapshot with the protocol of https://go.dev/security/vuln/database.
//
// It hides the records of private modules that a client may not read, and refuses to serve an incomplete
// database, which govulncheck would take for complete.
package vulnhttp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/vulndb"
)

const prefix = "/-/vulndb"

// Config configures the handler.
type Config struct {
	// Snapshot returns the current snapshot, or an error that wraps [vulndb.ErrDisabled] or
	// [vulndb.ErrUnavailable].
	Snapshot func(context.Context) (*vulndb.Snapshot, error)
	// Private holds the private modules. A record that names one is served only to
	// viewers who may read the module. It may be nil.
	Private *privacy.Modules
}

type handler struct {
	cfg Config

	mu    sync.Mutex
	cache *viewCache
}

// New returns the handler for /-/vulndb and the paths below it. It filters by [viewer.FromContext].
func New(cfg Config) http.Handler { return &handler{cfg: cfg} }

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		header.Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed: use GET or HEAD", http.StatusMethodNotAllowed)
		return
	}
	name := strings.TrimLeft(strings.TrimPrefix(r.URL.Path, prefix), "/")
	if !isEndpoint(name) { // checked first, because Snapshot may start the first download
		http.Error(w, "not found: "+prefix+" lists the files of the vulnerability database", http.StatusNotFound)
		return
	}
	s, err := h.cfg.Snapshot(r.Context())
	if errors.Is(err, vulndb.ErrDisabled) {
		http.Error(w, vulndb.ErrDisabled.Error(), http.StatusNotFound)
		return
	}
	client := viewer.FromContext(r.Context())
	if err != nil || s == nil {
		message := vulndb.ErrUnavailable.Error() + ": retry later, or ask the operator to check --vulndb"
		if client.SeesCauses() && err != nil { // the cause may name nodes and files
			message = err.Error()
		}
		header.Set("Retry-After", "30")
		http.Error(w, message, http.StatusServiceUnavailable)
		return
	}
	v := h.viewsOf(s).view(client)
	if len(v.records) == 0 { // govulncheck would report "no vulnerabilities"
		http.Error(w, "the vulnerability database has only records about private modules: use a token that can read them", http.StatusServiceUnavailable)
		return
	}
	// A client that can read no module builds with other credentials, so it may well use the hidden ones.
	if len(client.Read) == 0 && len(v.hidden) > 0 && needsAllRecords(s, v, name) {
		header.Set("WWW-Authenticate", `Basic realm="ringmod"`)
		http.Error(w, "records about private modules need a token: use https://token:TOKEN@HOST"+prefix, http.StatusUnauthorized)
		return
	}
	if client.Reduced && len(v.hidden) > 0 && needsAllRecords(s, v, name) {
		header.Set("Retry-After", "30")
		http.Error(w, "records about private modules are unavailable until this gateway reaches a node: ask the operator to check 'ringmod status'", http.StatusServiceUnavailable)
		return
	}
	if err := coverage.Check(coverage.ForViewer(client.SeesCauses(), s.Gaps()...)); err != nil && needsAllRecords(s, v, name) {
		header.Set("Retry-After", "30")
		http.Error(w, "cannot serve the vulnerability database: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	serve(w, r, s, v, name)
}

// needsAllRecords reports whether a response would imply that the snapshot has all records. The
// protocol cannot mark one as partial.
func needsAllRecords(s *vulndb.Snapshot, v *view, name string) bool {
	name = strings.TrimSuffix(strings.TrimSuffix(name, ".gz"), ".json")
	if id, ok := strings.CutPrefix(name, "ID/"); ok {
		r, _ := s.Record(id)
		return r == nil || v.hides(r)
	}
	return name != "" && name != "index/db"
}

func isEndpoint(name string) bool {
	base, isJSON := strings.CutSuffix(strings.TrimSuffix(name, ".gz"), ".json")
	return name == "" || name == "vulndb.zip" ||
		isJSON && (base == "index/db" || base == "index/modules" || base == "index/vulns" || strings.HasPrefix(base, "ID/"))
}

func serve(w http.ResponseWriter, r *http.Request, s *vulndb.Snapshot, v *view, name string) {
	header, info := w.Header(), s.Info(time.Now())
	source, modified, age := info.GetSources()[0], s.Meta().Modified.Format(time.RFC3339), info.GetAge().AsDuration()
	header.Set("Ringmod-Vulndb-Source", escapeHeader(source))
	header.Set("Ringmod-Vulndb-Modified", modified)
	header.Set("Ringmod-Vulndb-Age", strconv.FormatInt(int64(age.Seconds()), 10))
	header.Add("Vary", "Authorization")
	if name == "" {
		header.Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, page, escapeHeader(source), modified, age.Truncate(time.Minute), len(v.records))
		return
	}
	body, err := v.file(s, name)
	if errors.Is(err, errNoRecord) {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	// govulncheck decompresses .gz files itself, so they must not have a Content-Encoding.
	types := map[string]string{".gz": "application/gzip", ".zip": "application/zip"}
	header.Set("Content-Type", cmp.Or(types[path.Ext(name)], "application/json"))
	header.Set("ETag", v.etag)
	header.Set("Cache-Control", "no-cache")
	if v.private {
		header.Set("Cache-Control", "private, no-cache")
	}
	// There is no Last-Modified, because extra directories change without advancing the time.
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}

// escapeHeader percent-encodes control and non-ASCII characters.
func escapeHeader(text string) string {
	var b strings.Builder
	for _, c := range text {
		if c < ' ' || c > '~' {
			b.WriteString(url.PathEscape(string(c)))
		} else {
			b.WriteRune(c)
		}
	}
	return b.String()
}

const page = `Go vulnerability database

Source:   %s
Modified: %s (%s ago)
Records:  %d

Pass this page's URL to govulncheck:

    govulncheck -db URL ./...

Files: index/db.json, index/modules.json, index/vulns.json, ID/<id>.json
(each also as .json.gz) and vulndb.zip.

Records with GO- identifiers are from the Go Vulnerability Database
(https://vuln.go.dev) by the Go Authors, licensed under CC-BY-4.0
(https://creativecommons.org/licenses/by/4.0/). They are reformatted, and missing
modification times are filled in. Other records keep their publishers' licenses.
`
