// Package retryafter reads the delay that an HTTP server requests.
package retryafter

import (
	"net/http"
	"strconv"
	"time"
)

// Max caps the delay that a server can request.
const Max = time.Hour

// Parse parses a Retry-After value, which is a delay in seconds or a date (RFC 9110, 10.2.3).
func Parse(value string, now time.Time) (d time.Duration, ok bool) {
	if seconds, err := strconv.ParseUint(value, 10, 31); err == nil {
		return min(time.Duration(seconds)*time.Second, Max), true
	}
	t, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	return min(max(t.Sub(now), 0), Max), true
}

// Throttles reports whether a response with this status and Retry-After value means that the server is
// rate limiting requests. The delay is zero if the server names none.
func Throttles(status int, value string) (delay time.Duration, throttles bool) {
	delay, isNamed := Parse(value, time.Now())
	switch status {
	case http.StatusTooManyRequests:
		return delay, true
	case http.StatusForbidden, http.StatusServiceUnavailable:
		return delay, isNamed
	}
	return 0, false
}
