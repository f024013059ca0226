package page

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

// AssetPrefix is the route of the style sheets, the script and the icon.
const AssetPrefix = "/-/static/"

type asset struct {
	body, gzipped []byte
	digest        string
}

// assets maps file names to their content.
type assets map[string]asset

func (a assets) add(fsys fs.FS, name string) {
	body, err := fs.ReadFile(fsys, name)
	if err != nil {
		panic(err) // the files are embedded
	}
	sum := sha256.Sum256(body)
	a[name] = asset{body, compress(body), hex.EncodeToString(sum[:6])}
}

// path returns the URL path of an asset. It changes with the content.
func (a assets) path(name string) string { return AssetPrefix + name + "?v=" + a[name].digest }

// contentType does not use package mime, whose table depends on the machine.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".css":
		return "text/css; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	default:
		return "image/svg+xml"
	}
}

// ServeAsset serves the files under AssetPrefix.
func (s *Site) ServeAsset(w http.ResponseWriter, r *http.Request) {
	_, name, _ := strings.Cut(r.URL.Path, AssetPrefix)
	s.serveAsset(w, r, name)
}

// ServeIcon serves the icon, for browsers that request /favicon.ico.
func (s *Site) ServeIcon(w http.ResponseWriter, r *http.Request) { s.serveAsset(w, r, "icon.svg") }

func (s *Site) serveAsset(w http.ResponseWriter, r *http.Request, name string) {
	a, ok := s.assets[name]
	h := w.Header()
	h.Set("Cache-Control", "no-cache")
	if !ok {
		http.NotFound(w, r)
		return
	}
	// During a rolling upgrade, a page from another gateway may ask for another version.
	if r.URL.Query().Get("v") == a.digest {
		h.Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	h.Set("Content-Type", contentType(name))
	h.Set("Content-Security-Policy", contentSecurityPolicy) // an SVG file can be opened as a document
	h.Set("X-Content-Type-Options", "nosniff")
	body, tag := a.body, a.digest
	if acceptsGzip(h, r) {
		body, tag = a.gzipped, tag+"-gzip"
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("ETag", `"`+tag+`"`)
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(body))
}
