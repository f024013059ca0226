package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/work"
)

const browserTimeout = 10 * time.Minute

// SystemBrowser returns the value for Login.Browser: the program in BROWSER, or else the desktop's default.
func SystemBrowser(ctx context.Context, getenv func(string) string) func(url string) error {
	var command []string
	switch {
	case getenv("BROWSER") != "":
		command = []string{getenv("BROWSER")}
	case getenv("SSH_CONNECTION") != "":
		return nil
	case runtime.GOOS == "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler"}
	case runtime.GOOS == "darwin":
		command = []string{"open"}
	case getenv("DISPLAY") != "" || getenv("WAYLAND_DISPLAY") != "":
		command = []string{"xdg-open"}
	default:
		return nil
	}
	return func(url string) error { // the browser outlives this process
		return exec.CommandContext(context.WithoutCancel(ctx), command[0], append(command[1:], url)...).Start()
	}
}

// withBrowser runs the authorization code flow, and receives the provider's redirect on a loopback port (RFC 8252).
func (l *Login) withBrowser(ctx context.Context, p *oidc.Provider) (oidc.Credentials, error) {
	redirect, err := oidc.ParseRedirect(p.Client.Redirect)
	if err != nil {
		return oidc.Credentials{}, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(redirect.Hostname(), cmp.Or(redirect.Port(), "0")))
	if err != nil {
		return oidc.Credentials{}, fmt.Errorf("%w; stop the program that uses the port, or add --device", err)
	}
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	redirect.Host = net.JoinHostPort(redirect.Hostname(), port)
	attempt, queries := oidc.NewAttempt(redirect.String()), make(chan url.Values, 1)
	server := &http.Server{Handler: receiveRedirect(attempt.State, queries), ReadHeaderTimeout: requestTimeout}
	go func() { _ = server.Serve(listener) }()
	defer func() { _ = server.Close() }()

	page := p.URL(attempt, true)
	if l.Browser == nil || l.Browser(page) != nil {
		fmt.Fprintf(l.Prompts, "Open this page in a browser. On another machine, first forward the port with 'ssh -L %s:%s'.\n", port, redirect.Host)
	} else {
		fmt.Fprintln(l.Prompts, "Continue in your browser. If it does not open, go to:")
	}
	fmt.Fprintf(l.Prompts, "\n  %s\n\n", page)
	select {
	case query := <-queries:
		return p.Finish(ctx, attempt, query)
	case <-time.After(browserTimeout):
		return oidc.Credentials{}, errors.New("the browser did not return within 10 minutes")
	case <-ctx.Done():
		return oidc.Credentials{}, context.Cause(ctx)
	}
}

// receiveRedirect passes on the first query with the given state. Any page or local user can send others, so they do not end the sign-in.
func receiveRedirect(state string, queries chan url.Values) http.HandlerFunc {
	const text = "You can close this page. The terminal shows the result of the sign-in.\n"
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != state {
			http.Error(w, oidc.ErrState.Error(), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		fmt.Fprint(w, text)
		_ = http.NewResponseController(w).Flush() // the server is about to close
		work.TrySend(queries, r.URL.Query())
	}
}
