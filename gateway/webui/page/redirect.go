package page

import (
	"net/http"
	"net/url"
	"path"
	"strings"
)

// Return redirects to the page next after a sign-in, or to the home page if next is not a page of the site.
func (s *Site) Return(w http.ResponseWriter, r *http.Request, next string) {
	Redirect(w, r, s.Base(r)+localPage(next))
}

// localPage returns next if it is the path and query of a page under "/-/", and "/" otherwise.
func localPage(next string) string {
	u, err := url.Parse(next)
	if err != nil || !strings.HasPrefix(next, "/-/") || strings.HasPrefix(u.Path, "/-/sign-") ||
		strings.Contains(u.Path, `\`) || path.Clean(u.Path) != strings.TrimSuffix(u.Path, "/") {
		return "/"
	}
	return u.String()
}

// Redirect sends the browser to another URL.
func Redirect(w http.ResponseWriter, r *http.Request, to string) {
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, to, http.StatusSeeOther)
}
