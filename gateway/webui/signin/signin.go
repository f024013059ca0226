// Package signin signs people in to the web UI with their company account. Any gateway can finish
// a sign-in that another has started; see package cookies.
package signin

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	callbackPath = page.SignInPrefix + "callback"
	maxNext      = 512 // bytes; it is kept in a cookie
	// maxConcurrent keeps a provider that hangs from occupying all slots for pages.
	maxConcurrent     = 16
	discoveryLifetime = time.Minute
)

// Config holds the dependencies of a Handler.
type Config struct {
	Site *page.Site
	// Client returns the web UI's client, if people can sign in.
	Client   func(context.Context) (oidc.Client, bool)
	Discover func(context.Context, oidc.Client) (*oidc.Provider, error)
	// Exchange returns a sign-in token. After oidc.ErrNoExchange, the browser keeps the ID token if Identify accepts it.
	Exchange func(context.Context, oidc.ExchangeRequest) (oidc.ExchangeResponse, error)
	// Identify returns the reader name of an ID token, or why it gets no access.
	Identify func(ctx context.Context, token string) (string, error)
	Logger   *slog.Logger
}

// Handler serves the paths below page.SignInPrefix.
type Handler struct {
	cfg   Config
	slots chan struct{}
	last  atomic.Pointer[discovery]
}

type discovery struct {
	provider *oidc.Provider
	at       time.Time
}

// New returns a Handler.
func New(cfg Config) *Handler { return &Handler{cfg: cfg, slots: make(chan struct{}, maxConcurrent)} }

func jarOf(r *http.Request) cookies.Jar { return cookies.Jar(setup.FromContext(r.Context()).Address) }

// HasToken reports whether the browser has signed in.
func HasToken(r *http.Request) bool { return jarOf(r).Token(r) != "" }

var (
	errPlainHTTP = errors.New("this address does not use HTTPS: ask the operator to set --tls-cert, or --public-url if a reverse proxy terminates TLS")
	errBusy      = errors.New("too many sign-ins are waiting for the identity provider")
	errNoAttempt = errors.New("this browser did not start the sign-in at this address, took more than 15 minutes, or blocks cookies")
)

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	client, ok := h.cfg.Client(r.Context())
	starts := r.URL.Path == page.SignInPrefix+"start"
	if !ok || !starts && r.URL.Path != callbackPath {
		h.cfg.Site.ServeNotFound(w, r)
		return
	}
	jar := jarOf(r)
	if starts && h.isUseless(r.Context(), jar.Token(r)) {
		jar.ClearToken(w) // or else every page would lead here while the provider is down
	}
	if !oidc.IsSecure(&url.URL{Scheme: jar.Scheme, Host: jar.Host}) {
		h.fail(w, r, http.StatusBadRequest, errPlainHTTP)
		return
	}
	if !work.TrySend(h.slots, struct{}{}) {
		h.fail(w, r, http.StatusServiceUnavailable, errBusy)
		return
	}
	defer func() { <-h.slots }()
	switch provider, err := h.provider(r.Context(), client); {
	case err != nil:
		h.fail(w, r, http.StatusBadGateway, err)
	case starts:
		start(w, r, provider, cookies.Attempt{Next: r.URL.Query().Get("next"), KeepIDToken: r.URL.Query().Has("id-token")})
	default:
		h.finish(w, r, provider)
	}
}

// isUseless reports whether the gateway redirects a browser with this token to the sign-in.
func (h *Handler) isUseless(ctx context.Context, raw string) bool {
	token, err := oidc.ParseUnverified(raw)
	switch {
	case err != nil:
		return false
	case token.Expired() || !oidc.IsSignInToken(raw):
		return token.Expired()
	}
	_, err = h.cfg.Identify(ctx, raw)
	return errors.Is(err, oidc.ErrSignInToken) || errors.Is(err, oidc.ErrUnchecked)
}

func (h *Handler) provider(ctx context.Context, client oidc.Client) (*oidc.Provider, error) {
	if last := h.last.Load(); last != nil && last.provider.Client == client && time.Since(last.at) < discoveryLifetime {
		return last.provider, nil
	}
	provider, err := h.cfg.Discover(ctx, client)
	if err == nil {
		h.last.Store(&discovery{provider, time.Now()})
	}
	return provider, err
}

func start(w http.ResponseWriter, r *http.Request, provider *oidc.Provider, attempt cookies.Attempt) {
	jar := jarOf(r)
	attempt.Attempt = oidc.NewAttempt(setup.Address(jar).URL() + callbackPath)
	if len(attempt.Next) > maxNext {
		attempt.Next = ""
	}
	jar.SetAttempt(w, attempt)
	page.Redirect(w, r, provider.URL(attempt.Attempt, false))
}

func (h *Handler) finish(w http.ResponseWriter, r *http.Request, provider *oidc.Provider) {
	ctx, query := r.Context(), r.URL.Query()
	attempt, ok := jarOf(r).TakeAttempt(w, r, query.Get("state"))
	if !ok {
		h.fail(w, r, http.StatusBadRequest, errNoAttempt)
		return
	}
	credentials, err := provider.Finish(ctx, attempt.Attempt, query)
	if errors.Is(err, oidc.ErrScope) && !attempt.Retry {
		start(w, r, provider.WithoutOptionalScopes(), cookies.Attempt{Next: attempt.Next, KeepIDToken: attempt.KeepIDToken, Retry: true})
		return
	}
	if err != nil && !errors.Is(err, oidc.ErrRefused) {
		h.fail(w, r, http.StatusBadGateway, err)
		return
	}
	var token, name string
	if err == nil {
		token, name, err = h.exchange(ctx, credentials, attempt.KeepIDToken)
	}
	if err == nil {
		err = jarOf(r).SetToken(w, token)
	}
	if cacheapi.ReasonOf(err) == cacheapi.Busy {
		h.fail(w, r, http.StatusServiceUnavailable, err)
		return
	}
	if err != nil {
		h.fail(w, r, http.StatusForbidden, err)
		return
	}
	h.cfg.Logger.InfoContext(ctx, "signed in", "reader", name)
	h.cfg.Site.Return(w, r, attempt.Next)
}

// exchange returns the token that the browser keeps, and its reader name.
func (h *Handler) exchange(ctx context.Context, c oidc.Credentials, keepIDToken bool) (token, name string, err error) {
	if !keepIDToken {
		resp, err := h.cfg.Exchange(ctx, oidc.ExchangeRequest{IDToken: c.IDToken, AccessToken: c.AccessToken})
		if !errors.Is(err, oidc.ErrNoExchange) {
			return resp.Token, resp.Reader, err
		}
	}
	name, err = h.cfg.Identify(ctx, c.IDToken)
	return c.IDToken, name, err
}

func (h *Handler) fail(w http.ResponseWriter, r *http.Request, status int, err error) {
	h.cfg.Logger.InfoContext(r.Context(), "sign-in failed", "err", err)
	h.cfg.Site.Message(w, r, page.Message{Status: status, Title: "Sign-in failed", Text: "Cause: " + err.Error() + ".", OfferSignIn: true})
}

// SignOut deletes the browser's token, or makes the gateway ignore a static one. The person stays signed in at the provider.
func (h *Handler) SignOut(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		h.cfg.Site.Message(w, r, page.Message{Status: http.StatusMethodNotAllowed, Title: "Not signed out", Text: "Use the button at the top of the page."})
	case new(http.CrossOriginProtection).Check(r) != nil:
		h.cfg.Site.Message(w, r, page.Message{Status: http.StatusForbidden, Title: "Not signed out", Text: "The request came from another site."})
	default:
		jarOf(r).ClearToken(w)
		if _, _, isStatic := r.BasicAuth(); isStatic {
			jarOf(r).SetBasic(w, cookies.BasicSignedOut)
		}
		h.cfg.Site.Return(w, r, "/")
	}
}
