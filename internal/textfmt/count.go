package textfmt

import (
	"fmt"
	"strings"
)

// Number formats n with the singular or plural noun, such as "1 node" or "2 nodes".
func Number(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// List joins names as in "a, b and c". With more than six names, it lists the first five and counts
// the rest.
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

// Size formats a byte count in powers of 1024, such as "1.5K".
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
