package plain

import (
	"fmt"
	"strings"
)

// Number says one thing or several.
func Number(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// List joins names as people do, and counts those beyond the first few.
func List(names []string) string {
	const maxListed = 5
	if extra := len(names) - maxListed; extra > 1 {
		names = append(names[:maxListed:maxListed], fmt.Sprintf("%d more", extra))
	}
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// Size shows bytes in units of 1024.
func Size(n uint64) string {
	if n < 1024 {
		return fmt.Sprintf("%dB", n)
	}
	value, unit := float64(n), 0
	for ; value >= 999.5 && unit < len("KMGTPE"); unit++ {
		value /= 1024
	}
	if value < 99.95 {
		return fmt.Sprintf("%.1f%c", value, " KMGTPE"[unit])
	}
	return fmt.Sprintf("%.0f%c", value, " KMGTPE"[unit])
}
