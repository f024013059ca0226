package home

import (
	"net/http"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
)

// signIn makes the browser ask for a token until it sends a valid one, and then redirects to next.
func (h *handler) signIn(w http.ResponseWriter, r *http.Request, info setup.Info, next string) {
	jar := cookies.Jar(info.Address)
	if !info.Tokens || viewer.FromContext(r.Context()).Name != "" {
		if _, _, isStatic := r.BasicAuth(); isStatic && jar.Basic(r) != cookies.BasicInUse {
			jar.SetBasic(w, cookies.BasicInUse)
		}
		h.cfg.Site.Return(w, r, next)
		return
	}
	text := "Enter any user name, and your token as the password. Use the same token as for the go command, or ask this proxy's operator for one."
	if r.Header.Get("Authorization") != "" {
		text = "The token was not accepted. It may be mistyped, expired or revoked. " + text
	}
	if info.Address.Scheme == "http" {
		text += " This address does not use HTTPS, so the token is sent unencrypted."
	}
	if jar.Basic(r) == cookies.BasicSignedOut {
		jar.SetBasic(w, cookies.BasicRejected)
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="ringmod"`)
	h.cfg.Site.Message(w, r, page.Message{Status: http.StatusUnauthorized, Title: "Sign in with a token", Text: text, OfferSignIn: true})
}
