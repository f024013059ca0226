package credentials

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/node/credentials/internal/githubapp"
)

// ErrRejected is wrapped by an error of [Credentials.Authorize] that the operator must fix: GitHub
// refused the app's key or ID, or its installation is suspended, was removed or cannot read
// repositories. It does not apply to an owner for whom the app has never worked because it is not
// installed there, which any mistyped module path can cause.
var ErrRejected = githubapp.ErrRejected

var (
	githubName = regexp.MustCompile(`^\w[\w.-]{0,99}$`) // an account, app ID or client ID
	number     = regexp.MustCompile(`^[1-9][0-9]*$`)
)

func (e Entry) isApp() bool { return e.app != githubapp.App{} }

// Authorize returns e with an installation token as its Login and Password. The repository is
// host/owner[/name...], from a repository URL or a module path. It returns e unchanged if e has no
// GitHub App, or if the repository is on another host or lacks the owner that selects the
// installation. Errors are *cacheapi.Error values.
//
// Tokens are cached and renewed in the background, so client may be used after Authorize returns.
func (c *Credentials) Authorize(ctx context.Context, client *http.Client, e Entry, repository string) (Entry, error) {
	host, path, _ := strings.Cut(strings.ToLower(repository), "/")
	if !e.isApp() || withoutPort(host) != withoutPort(e.Hosts[0]) {
		return e, nil
	}
	owner, _, _ := strings.Cut(path, "/")
	if e.app.Installation == "" && !githubName.MatchString(owner) {
		return e, nil
	}
	token, err := c.tokens.Get(ctx, client, e.app, owner)
	if err != nil {
		return e, err
	}
	e.Login, e.Password = tokenLogin, token
	return e, nil
}

// AwaitNewToken handles the host's refusal of e, a result of [Credentials.Authorize], in a request that was
// sent at the given time. isNew reports that GitHub may not have replicated the token by then, so
// that replacing it would not help. If retry is set, which can take a second, call Authorize again.
func (c *Credentials) AwaitNewToken(ctx context.Context, e Entry, sent time.Time) (isNew, retry bool) {
	if !e.isApp() || e.Password == "" {
		return false, false
	}
	return c.tokens.AwaitNew(ctx, e.Password, sent)
}

// Expire drops the installation token in e, a result of [Credentials.Authorize], after the host has
// refused it. It reports whether Authorize can return another token.
func (c *Credentials) Expire(e Entry) (renewable bool) {
	if !e.isApp() || e.Password == "" {
		return false
	}
	c.tokens.Drop(e.Password)
	return true
}

// completeApp validates e.app and sets its default API URL.
func completeApp(e *Entry) error {
	switch {
	case !e.isApp():
		return nil
	case e.app.ID == "" || e.app.Key == "":
		return errors.New("a GitHub App needs github-app-id and github-app-key")
	case e.Login != "" || e.Password != "":
		return errors.New("a GitHub App cannot have a login, password or token")
	case !githubName.MatchString(e.app.ID):
		return errors.New("github-app-id must be the app ID or client ID")
	case e.app.Installation != "" && !number.MatchString(e.app.Installation):
		return errors.New("github-installation-id must be a number")
	case len(e.Hosts) != 1:
		return errors.New("a GitHub App belongs to one host: set host to that of the repositories")
	}
	e.app.API = strings.TrimRight(cmp.Or(e.app.API, githubapp.DefaultAPI(e.Hosts[0])), "/")
	u, err := url.Parse(e.app.API)
	if err != nil || u.Scheme != "https" || u.Host == "" || strings.ContainsAny(e.app.API, "@?#") {
		return errors.New("github-api-url must be an https:// URL without a user or a query")
	}
	return nil
}
