package direct

import (
	"encoding/base64"
	"errors"
	"net/url"
	"strings"

	"github.com/ringmod/ringmod/internal/config/netrc"
)

// maxTokenRedirects limits the redirects that repeatWithLogin follows.
const maxTokenRedirects = 3

// repeatWithLogin repeats a command that a host has refused with limit, its rate limit for anonymous requests. Git
// sends a login only after a 401, so run must send it unasked. The result is limit if l has no login for the
// repository, or if that has moved to another host.
func repeatWithLogin(repository string, l logins, limit *hostError, run func(repository string, login netrc.Machine) error) error {
	for range 1 + maxTokenRedirects {
		u, err := url.Parse(repository)
		if err != nil || u.User != nil {
			break
		}
		login, ok := l.find(u)
		if !ok {
			break
		}
		err = run(repository, login)
		e, failed := errors.AsType[*hostError](err)
		if !failed || e.location == "" {
			return err
		}
		to, err := u.Parse(e.location)
		if err != nil || to.Host != u.Host {
			break
		}
		if repository, ok = strings.CutSuffix(to.String(), refsRequest); !ok {
			break
		}
	}
	return limit
}

// sendLoginUnasked makes git send a login with each request for a repository. Git would send such a header to
// the target of any redirect, so it must follow none. The section is the last and has the whole URL, so it overrides
// the operator's, and does not apply if insteadOf rewrites the URL. http.proactiveAuth would require git 2.46.
func (v *visit) sendLoginUnasked(repository string, login netrc.Machine) error {
	header := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(login.Login+":"+login.Password))
	return v.addConfig("[http " + quoteGit(repository) + "]\n\tfollowRedirects = false\n\textraHeader = " + quoteGit(header) + "\n")
}
