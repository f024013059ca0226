// Package cookies keeps a person's sign-in in the browser, so that gateways share no state.
// The cookies need no signature: the token has its own, and an attempt's secrets protect only that browser.
package cookies

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/auth/oidc"
)

const (
	// Browsers limit a cookie to 4096 bytes, and a token with many groups is longer.
	partSize, maxParts = 3800, 5
	attemptSeconds     = 15 * 60
)

// Jar names and scopes the cookies of the gateway at an address.
type Jar setup.Address

// name adds the prefix with which browsers reject a cookie from a sibling host or from plain HTTP.
func (j Jar) name(base string) string {
	switch {
	case j.Scheme != "https":
		return "ringmod-" + base
	case j.Path != "": // __Host- would send the token to the host's other applications
		return "__Secure-ringmod-" + base
	default:
		return "__Host-ringmod-" + base
	}
}

func (j Jar) get(r *http.Request, name string) string {
	c, err := r.Cookie(j.name(name))
	if err != nil {
		return ""
	}
	return c.Value
}

// set stores a cookie, or deletes it if value is empty. With a maxAge of 0, it lasts until the browser quits.
func (j Jar) set(w http.ResponseWriter, name, value string, maxAge int) {
	if value == "" {
		maxAge = -1
	}
	http.SetCookie(w, &http.Cookie{
		Name: j.name(name), Value: value, Path: cmp.Or(j.Path, "/"), MaxAge: maxAge, Secure: j.Scheme == "https", HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

func tokenPart(i int) string { return "token-" + strconv.Itoa(i) }

// Token returns the browser's sign-in token or ID token, which is unverified, or "".
func (j Jar) Token(r *http.Request) string {
	var token strings.Builder
	for i := 0; i < maxParts && token.Len() == i*partSize; i++ {
		token.WriteString(j.get(r, tokenPart(i)))
	}
	return token.String()
}

// SetToken replaces the browser's token.
func (j Jar) SetToken(w http.ResponseWriter, token string) error {
	if len(token) > maxParts*partSize {
		return fmt.Errorf("the token has %d bytes, and a browser can keep %d: ask the provider's operator to include fewer groups", len(token), maxParts*partSize)
	}
	var parts [maxParts][]byte
	copy(parts[:], slices.Collect(slices.Chunk([]byte(token), partSize)))
	for i, part := range parts {
		j.set(w, tokenPart(i), string(part), 0)
	}
	return nil
}

// ClearToken signs the browser out.
func (j Jar) ClearToken(w http.ResponseWriter) { _ = j.SetToken(w, "") }

// Attempt is a sign-in that is waiting for the provider.
type Attempt struct {
	oidc.Attempt

	Next string `json:"next"` // the page to return to
	// KeepIDToken stores the ID token instead of a sign-in token, which only one cluster accepts.
	KeepIDToken bool `json:"id_token,omitempty"`
	Retry       bool `json:"retry,omitempty"` // the provider has refused the scopes of an earlier attempt
}

// attemptName spreads attempts over a few cookies: several tabs can sign in, but abandoned attempts cannot fill the header.
func attemptName(state string) string {
	const slots = 8
	return fmt.Sprint("attempt-", crc32.ChecksumIEEE([]byte(state))%slots)
}

// SetAttempt stores an attempt.
func (j Jar) SetAttempt(w http.ResponseWriter, a Attempt) {
	data, _ := json.Marshal(a) //nolint:errchkjson // it has only strings
	j.set(w, attemptName(a.State), base64.RawURLEncoding.EncodeToString(data), attemptSeconds)
}

// TakeAttempt removes and returns the browser's attempt with the given state.
func (j Jar) TakeAttempt(w http.ResponseWriter, r *http.Request, state string) (a Attempt, ok bool) {
	data, err := base64.RawURLEncoding.DecodeString(j.get(r, attemptName(state)))
	if err != nil || json.Unmarshal(data, &a) != nil || a.State != state {
		return Attempt{}, false
	}
	j.set(w, attemptName(state), "", 0)
	return a, true
}

// SignInParameter makes the home page ask for a static token, and then redirect to its value. Browsers
// send Basic credentials only to paths below the one that asked, so it has to be the home page.
const SignInParameter = "sign-in"

// BasicState says whether the gateway uses a static token that a browser sends. No response makes a
// browser forget such a token, so after a sign-out the gateway ignores it.
type BasicState string

// The states of a browser's static token.
const (
	BasicInUse     BasicState = ""
	BasicSignedOut BasicState = "signed-out"
	// BasicRejected means that the sign-in page has refused the old token, which makes the browser ask
	// for another. Only that page uses the token.
	BasicRejected BasicState = "rejected"
)

// Basic returns the state of the browser's static token.
func (j Jar) Basic(r *http.Request) BasicState { return BasicState(j.get(r, "basic")) }

// SetBasic changes that state. Like the token, it lasts until the browser quits.
func (j Jar) SetBasic(w http.ResponseWriter, s BasicState) { j.set(w, "basic", string(s), 0) }
