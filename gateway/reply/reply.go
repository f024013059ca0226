// Package reply writes the plain-text responses of the webhook and publish endpoints.
package reply

import (
	"io"
	"net/http"
)

// Write sends line as an uncacheable plain-text response to r.
func Write(w http.ResponseWriter, r *http.Request, status int, line string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	if status >= http.StatusBadRequest && r.ProtoMajor == 1 {
		h.Set("Connection", "close") // the request body may be unread; HTTP/2 can reset just the stream instead
	}
	if status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "5")
	}
	w.WriteHeader(status)
	_, _ = io.WriteString(w, line+"\n")
}
