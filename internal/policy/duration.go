package policy

import (
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/config/duration"
)

const (
	day    = duration.Day
	maxAge = 3650 * day
)

// ParseAge is like [duration.Parse] for up to ten years, but its errors quote the text.
func ParseAge(text string) (time.Duration, error) {
	switch d, err := duration.Parse(text); {
	case errors.Is(err, duration.ErrTooLong) || d > maxAge:
		return 0, fmt.Errorf("%s is too long: the maximum is %s", quote(text), FormatAge(maxAge))
	case err != nil:
		return 0, fmt.Errorf("%s %w", quote(text), err)
	case d < 0:
		return 0, fmt.Errorf("%s is not a duration: write one such as 7d or 36h, or 0", quote(text))
	default:
		return d, nil
	}
}

// FormatAge formats a duration for messages, in whole days, hours or minutes if possible.
func FormatAge(d time.Duration) string {
	switch {
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return d.String()
}
