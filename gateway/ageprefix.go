package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/policy"
)

// agePrefix hides young versions. If none is old enough, the go command reports "no matching versions", or selects
// a parent module that also has the package.
const agePrefix = "/-/age/"

// cutAge removes a leading "-/age/DURATION" from name, a path without its leading slash.
func cutAge(name string) (duration, rest string, found bool) {
	rest, found = strings.CutPrefix(name, agePrefix[1:])
	if !found {
		return "", name, name == strings.Trim(agePrefix, "/")
	}
	duration, rest, _ = strings.Cut(strings.TrimLeft(rest, "/"), "/")
	return duration, strings.TrimLeft(rest, "/"), true
}

// parseAge parses the DURATION of /-/age/DURATION. If it is invalid, parseAge responds with 400,
// because after a 404 the go command would try the next proxy.
func (g *Gateway) parseAge(x *exchange, duration string) (time.Duration, bool) {
	age, err := policy.ParseAge(duration)
	if err != nil {
		x.reject(http.StatusBadRequest, fmt.Sprintf("invalid minimum age in the proxy URL: %v; for example, set GOPROXY=%s%s7d",
			err, addressOf(g.cfg.PublicURL, x.r).URL(), agePrefix))
	}
	return age, err == nil
}

func (g *Gateway) isAgeRoot(r *http.Request) bool {
	_, rest, found := cutAge(strings.TrimPrefix(g.pathOf(r), "/"))
	return found && rest == ""
}

// serveAgeRoot serves a help text to someone who opens /-/age/DURATION in a browser.
func (g *Gateway) serveAgeRoot(x *exchange, _ resource) {
	duration, _, _ := cutAge(strings.TrimPrefix(g.pathOf(x.r), "/"))
	age, ok := g.parseAge(x, duration)
	if !ok {
		return
	}
	at := displayAddress(g.cfg.PublicURL, x.r)
	x.writeText(http.StatusOK, fmt.Sprintf(`This is a Go module proxy that hides versions younger than %[1]s from version lists and @latest.
Versions that a go.mod file or a command names exactly are still served. To use it, run:

	go env -w GOPROXY=%[2]s%[3]s%[1]s

For setup instructions and status, see %[2]s/
`, policy.FormatAge(age), at.URL(), agePrefix), "no-cache")
}
