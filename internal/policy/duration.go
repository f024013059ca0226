package policy

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	day    = 24 * time.Hour
	maxAge = 3650 * day
)

var (
	ageTerm  = regexp.MustCompile(`^(\d+(?:\.\d+)?) *([A-Za-z]+) *`)
	ageUnits = map[string]time.Duration{
		"s": time.Second, "sec": time.Second, "second": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute,
		"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
		"d": day, "day": day,
		"w": 7 * day, "week": 7 * day,
	}
)

// ParseAge parses a duration such as "7d", "36h", "1d12h" or "1 week". Only 0 needs no unit.
func ParseAge(text string) (time.Duration, error) {
	rest := strings.TrimSpace(text)
	if rest == "0" {
		return 0, nil
	}
	if n, err := strconv.ParseUint(rest, 10, 64); err == nil {
		return 0, fmt.Errorf("%s has no unit: write %dd for days or %dh for hours", quote(text), n, n)
	}
	total := 0.0
	for first := true; first || rest != ""; first = false {
		m := ageTerm.FindStringSubmatch(rest)
		if m == nil {
			return 0, fmt.Errorf("%s is not a duration: write one such as 7d or 36h, or 0", quote(text))
		}
		name := strings.ToLower(m[2])
		if len(name) > 2 {
			name = strings.TrimSuffix(name, "s")
		}
		unit, ok := ageUnits[name]
		if !ok || m[2] == "M" { // M often means months
			return 0, fmt.Errorf("%s has an unknown unit: use w, d, h, m (minutes) or s, as in 30d", quote(text))
		}
		n, _ := strconv.ParseFloat(m[1], 64) // +Inf if out of range
		if total += n * float64(unit); total > float64(maxAge) {
			return 0, fmt.Errorf("%s is too long: the maximum is %s", quote(text), FormatAge(maxAge))
		}
		rest = rest[len(m[0]):]
	}
	return time.Duration(total), nil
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
