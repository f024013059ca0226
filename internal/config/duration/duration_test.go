package duration

import (
	"testing"
	"time"
)

func FuzzParseAcceptsWhatGoDoes(f *testing.F) {
	for _, text := range []string{"0", "7", "1h30m", "1.5d", "2 weeks", "-1d", "-1.h.5ms", "+3µs", "99999999999999999999w"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Parse(text)
		if want, goErr := time.ParseDuration(text); goErr == nil && want.Abs() < 1<<62 && (err != nil || (got-want).Abs() > time.Millisecond) {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	})
}
