package direct

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

var (
	signInURL = regexp.MustCompile(`(?i)(^|[/._-])(sign[_-]?in|log[_-]?[io]n|sso|saml2?|oauth2?|auth|authorize)($|[/._-])`)
	// foreignRedirect matches git's message about a redirect to something other than a repository.
	foreignRedirect = regexp.MustCompile(`(?s)unable to update url base from redirection.*redirect: \w+://([^\s?]+)`)
	// prompted matches the message of a git that has received 401, and has no further login to try.
	prompted = anyOf(`could not read (Username|Password)`)
)

// isSignIn reports whether a response without the requested content is a sign-in page. Azure DevOps sends its page with 203.
func isSignIn(resp *http.Response) bool {
	first, last := resp.Request, resp.Request.URL
	for first.Response != nil {
		first = first.Response.Request
	}
	// A module may be named "login" too, and be redirected to its documentation.
	diverted := !strings.Contains(last.Path, first.URL.Path) && signInURL.MatchString(last.Host+last.Path)
	return diverted || resp.StatusCode == http.StatusNonAuthoritativeInfo
}

// signInError is the failure of a request for the repository at url that has led to a sign-in page.
func signInError(url string, hasLogin bool) *hostError {
	return &hostError{verdict: verdict{reason: cacheapi.Denied, rejected: true}, url: url, hasLogin: hasLogin, output: "the host responded with its sign-in page"}
}

// recognizeRejection corrects the verdict for the rejections that git does not report as such.
func (r *request) recognizeRejection(failure *hostError) {
	if to := foreignRedirect.FindStringSubmatch(failure.output); to != nil && signInURL.MatchString(to[1]) {
		*failure = *signInError(failure.url, failure.hasLogin)
	}
	// Git does not know that curl has sent the login from the netrc file.
	site, _, _ := strings.Cut(r.target.Path, "/")
	usedNetrc := failure.hasLogin && !r.entry.HasSecret() && strings.HasPrefix(failure.url, "https://"+site+"/")
	if usedNetrc && r.private && prompted.MatchString(failure.output) {
		failure.rejected = true
	}
}

// rejectsLogin reports whether the host has rejected a login. Git reports a failed authentication only if it has
// sent one, wherever that came from.
func (e *hostError) rejectsLogin() bool {
	return e.rejected && (e.hasLogin || (!e.discovery && loginRejected.MatchString(e.output)) || strings.Contains(e.output, overSSH))
}

// isMissingRepository reports whether the host has no repository for credentials that it did not reject.
func (e *hostError) isMissingRepository() bool {
	looksMissing := e.ambiguous || e.reason.Absent()
	return looksMissing && !e.rejected && !prompted.MatchString(e.output)
}
