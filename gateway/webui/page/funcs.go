package page

import (
	"html/template"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	// ModulePrefix is the route of module pages.
	ModulePrefix = "/-/m/"

	// SignInPrefix is the path of the pages that sign in with a company account.
	SignInPrefix = "/-/sign-in/"
)

// maxText is the length at which the template function "text" truncates, in bytes.
const maxText = 2000

// funcs returns the functions that every template can call.
func funcs() template.FuncMap {
	return template.FuncMap{
		"moduleURL": ModuleURL,
		"text":      func(s string) string { return textfmt.Line(s, maxText) }, // for untrusted text
		"gaps":      coverage.Describe,
		"size":      Size,
		"count":     textfmt.Number,
		"number":    Number,
		"ago":       func(t *timestamppb.Timestamp) template.HTML { return Ago(timeOf(t), time.Now()) },
		"day":       func(t *timestamppb.Timestamp) template.HTML { return Day(timeOf(t), time.Now()) },
		"since":     func(t time.Time) template.HTML { return Ago(t, time.Now()) },
	}
}

// ModuleURL returns the path of a module's page. The version may be empty.
func ModuleURL(base, path, version string) string {
	if version != "" {
		path += "@" + version
	}
	return base + ModulePrefix + (&url.URL{Path: path}).EscapedPath()
}

// signInURL returns the URL that asks for an account or a token, and then returns to the page of r.
func signInURL(base string, r *http.Request, accounts bool) string {
	next := r.URL.RequestURI()
	if query := r.URL.Query(); r.URL.Path == "/" && query.Has(cookies.SignInParameter) {
		next = query.Get(cookies.SignInParameter)
	}
	if strings.HasPrefix(next, SignInPrefix) { // its query has the provider's code
		next = "/"
	}
	if accounts {
		return base + SignInPrefix + "start?next=" + url.QueryEscape(next)
	}
	return base + "/?" + cookies.SignInParameter + "=" + url.QueryEscape(next)
}

// Size formats a number of bytes with a binary unit, such as "28.7 MiB".
func Size(n uint64) string {
	short := textfmt.Size(n)
	number, unit := short[:len(short)-1], short[len(short)-1:]
	if unit != "B" {
		unit += "iB"
	}
	return number + "\u00a0" + unit
}

// Number formats a count with thousands separators.
func Number(n uint64) string {
	s := strconv.FormatUint(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// Ago returns a time element that is relative for the last 30 days, and a date otherwise.
func Ago(t, now time.Time) template.HTML {
	if t.IsZero() {
		return "never"
	}
	const day = 24 * time.Hour
	t = t.UTC()
	text := t.Format("Jan 2, 2006")
	switch d := now.Sub(t); {
	case d < -time.Minute:
		text = t.Format("Jan 2, 2006 15:04 UTC")
	case d < time.Minute:
		text = "just now"
	case d < time.Hour:
		text = textfmt.Number(int(d/time.Minute), "minute", "minutes") + " ago"
	case d < day:
		text = textfmt.Number(int(d/time.Hour), "hour", "hours") + " ago"
	case d < 30*day:
		text = textfmt.Number(int(d/day), "day", "days") + " ago"
	}
	return template.HTML(`<time datetime="` + t.Format(time.RFC3339) + `" title="` + t.Format("2006-01-02 15:04 UTC") + `">` + text + `</time>`)
}

// Day is like Ago for a time that is only known to the UTC day, such as the inventory's last use.
func Day(t, now time.Time) template.HTML {
	if t.IsZero() {
		return "never"
	}
	const day = 24 * time.Hour
	t = t.UTC().Truncate(day)
	text := t.Format("Jan 2, 2006")
	switch days := int(now.Sub(t) / day); {
	case days == 0:
		text = "today"
	case days == 1:
		text = "yesterday"
	case days > 1 && days < 30:
		text = strconv.Itoa(days) + " days ago"
	}
	return template.HTML(`<time datetime="` + t.Format(time.DateOnly) + `" title="` + t.Format(time.DateOnly) + ` UTC">` + text + `</time>`)
}

// Sentence turns an error message into a sentence.
func Sentence(message string) string {
	if message != "" && 'a' <= message[0] && message[0] <= 'z' {
		message = strings.ToUpper(message[:1]) + message[1:]
	}
	return strings.TrimSuffix(message, ".") + "."
}
