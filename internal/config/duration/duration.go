// Package duration parses the durations in flags, rules and token files, which may have days and weeks.
package duration

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Day is always 24 hours.
const Day = 24 * time.Hour

// ErrTooLong is the error for a duration that does not fit a time.Duration.
var ErrTooLong = errors.New("is too long")

var (
	term  = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) *(\pL+) *`)
	units = map[string]time.Duration{
		"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond, "ms": time.Millisecond,
		"s": time.Second, "sec": time.Second, "second": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute,
		"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
		"d": Day, "day": Day,
		"w": 7 * Day, "week": 7 * Day,
	}
)

// Parse parses a duration such as "7d", "36h", "1d12h" or "1 week", and all that time.ParseDuration accepts.
// Only 0 needs no unit. An error omits the text, and is worded to follow it.
func Parse(text string) (time.Duration, error) {
	rest, isNegative := strings.CutPrefix(strings.TrimPrefix(strings.TrimSpace(text), "+"), "-")
	if rest == "0" {
		return 0, nil
	}
	if n, err := strconv.ParseUint(rest, 10, 64); err == nil {
		return 0, fmt.Errorf("has no unit: write %dd for days or %dh for hours", n, n)
	}
	total := 0.0
	for first := true; first || rest != ""; first = false {
		m := term.FindStringSubmatch(rest)
		if m == nil {
			return 0, errors.New("is not a duration: write one such as 7d or 36h, or 0")
		}
		name := strings.ToLower(m[2])
		if units[name] == 0 && len(name) > 2 {
			name = strings.TrimSuffix(name, "s")
		}
		unit, ok := units[name]
		if !ok || m[2] == "M" { // M often means months
			return 0, errors.New("has an unknown unit: use w, d, h, m (minutes) or s, as in 30d")
		}
		n, _ := strconv.ParseFloat(m[1], 64) // +Inf if out of range
		if total += n * float64(unit); total >= math.MaxInt64 {
			return 0, ErrTooLong
		}
		rest = rest[len(m[0]):]
	}
	if isNegative {
		total = -total
	}
	return time.Duration(total), nil
}
