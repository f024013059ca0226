package direct

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/node/credentials"
)

// Redirects and rewrites can lead git away from the repository's URL, so these match the server in its messages.
var (
	quotedServer = regexp.MustCompile(`(?:Username for|Password for|unable to access|repository) '(https?://[^'/\s]+)`)
	refusingSSH  = regexp.MustCompile(`@([^@:\s]+): Permission denied`)
)

// whyWithheld explains why the secret of e was not sent to the server that has denied access. It returns "" if the secret may have been sent.
func whyWithheld(e credentials.Entry, failure *hostError) string {
	if !e.HasSecret() {
		return ""
	}
	notSent := "the credentials for " + e.Pattern + " in the --credentials file were not sent"
	if strings.Contains(failure.output, overSSH) {
		host := submatch(refusingSSH, failure.output)
		switch {
		case e.SSHKey == "":
			return notSent + `, because the repository uses SSH and the entry has no "ssh-key"`
		case host != "" && !strings.EqualFold(host, (&url.URL{Host: e.SSHHost}).Hostname()):
			return notSent + " to " + host + `, because that is not the entry's "ssh-host"`
		}
		return ""
	}
	u, err := url.Parse(failure.anonymousServer())
	if err != nil || u.Host == "" {
		return ""
	}
	isListed := slices.ContainsFunc(e.Hosts, func(host string) bool {
		return strings.EqualFold(strings.TrimSuffix(host, ":443"), strings.TrimSuffix(u.Host, ":443"))
	})
	onlySSH := e.SSHKey != "" && e.Password == ""
	switch {
	case onlySSH && failure.discovery: // no key can authenticate a page
		return ""
	case u.Scheme == "http":
		return notSent + ", because the repository does not use HTTPS"
	case !isListed:
		return notSent + " to " + u.Host + `; if it may have them, ask the proxy operator to add it to the entry's "host" list`
	}
	return ""
}

// anonymousServer returns a URL on the web server that has refused a request without a login, or "".
func (e *hostError) anonymousServer() string {
	if e.anonymous || prompted.MatchString(e.output) || strings.HasPrefix(e.url, "http://") {
		return cmp.Or(submatch(quotedServer, e.output), e.url)
	}
	return e.anonymousAt
}

// submatch returns the first group of the first match, or "".
func submatch(pattern *regexp.Regexp, text string) string {
	if match := pattern.FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return ""
}
