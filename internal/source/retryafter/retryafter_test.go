package retryafter

import (
	"testing"
	"time"
)

func TestRetryAfterIsParsedAsSecondsOrADateAndCappedAtAnHour(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	tests := []struct {
		value string
		want  time.Duration
		ok    bool
	}{
		{"", 0, false},
		{"0", 0, true},
		{"7", 7 * time.Second, true},
		{"99999999", time.Hour, true},
		{"-1", 0, false},
		{"soon", 0, false},
		{"Fri, 02 Jan 2026 03:04:15 GMT", 10 * time.Second, true},
		{"Fri, 02 Jan 2026 03:00:00 GMT", 0, true},
		{"Fri, 02 Jan 2099 03:00:00 GMT", time.Hour, true},
	}
	for _, test := range tests {
		if got, ok := Parse(test.value, now); got != test.want || ok != test.ok {
			t.Errorf("%q: %v, %v, want %v, %v", test.value, got, ok, test.want, test.ok)
		}
	}
}

func TestOnly429ThrottlesWithoutRetryAfter(t *testing.T) {
	t.Parallel()
	for status, want := range map[int][2]bool{200: {}, 401: {}, 403: {false, true}, 404: {}, 429: {true, true}, 502: {}, 503: {false, true}} {
		_, without := Throttles(status, "")
		_, with := Throttles(status, "7")
		if got := [2]bool{without, with}; got != want {
			t.Errorf("status %d: throttles without and with Retry-After: %v, want %v", status, got, want)
		}
	}
}
