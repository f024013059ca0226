package store

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// Limit bounds the size of a Disk, either in bytes or as a percentage of the space that other files
// do not use (the Disk's own size plus the free space). The zero Limit means no limit.
type Limit struct {
	Bytes   int64
	Percent float64 // in (0, 100]; set only if Bytes is 0
}

// minLimit is the smallest disk limit, in bytes. It is enough for the index and a few objects.
const minLimit = 1 << 20

// units maps size suffixes, including those of Kubernetes, to bytes. K, M, G and T are omitted
// because they are ambiguous: G could mean GB or GiB.
var units = map[string]float64{
	"": 1, "b": 1,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// In a size, a comma is a decimal separator unless exactly three digits follow it. Underscores may
// separate groups of three digits.
var (
	decimalComma = regexp.MustCompile(`^(\d+),(\d{1,2}|\d{4,})(\D|$)`)
	digitGroups  = regexp.MustCompile(`^\d{1,3}(_\d{3})+(\D|$)`)
)

var errLimit = errors.New("must be a size such as 20GiB or 500MB, or a percentage of the file system such as 90%")

// ParseLimit parses either a size with an optional unit, such as 20GiB, or a percentage, such as
// 90%. The errors are suitable for showing to users.
func ParseLimit(text string) (Limit, error) {
	number, unit := decimalComma.ReplaceAllString(strings.TrimSpace(text), "$1.$2$3"), ""
	if digitGroups.MatchString(number) {
		number = strings.ReplaceAll(number, "_", "")
	}
	if i := strings.IndexFunc(number, func(r rune) bool { return (r < '0' || r > '9') && r != '.' }); i >= 0 {
		number, unit = number[:i], strings.TrimSpace(number[i:])
	}
	n, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return Limit{}, errLimit
	}
	if unit == "%" {
		if n <= 0 || n > 100 {
			return Limit{}, fmt.Errorf("%w: the percentage must be more than 0%% and at most 100%%", errLimit)
		}
		return Limit{Percent: n}, nil
	}
	factor, ok := units[strings.ToLower(unit)]
	switch bytes := n * factor; {
	case !ok && len(unit) == 1 && strings.Contains("kmgt", strings.ToLower(unit)):
		return Limit{}, fmt.Errorf("%w; %s is ambiguous: use %[3]s%[4]sB or %[3]s%[4]siB", errLimit, text, number, strings.ToUpper(unit))
	case !ok:
		return Limit{}, errLimit
	case bytes < minLimit:
		return Limit{}, fmt.Errorf("%w: the minimum is 1MiB", errLimit)
	case bytes >= math.MaxInt64:
		return Limit{}, fmt.Errorf("%w: the size is too large", errLimit)
	default:
		return Limit{Bytes: int64(bytes)}, nil
	}
}

// space is a file system's usage in bytes, as df reports it. Blocks reserved for the superuser
// count as neither used nor free.
type space struct {
	used, free int64
	inodes     inodes
}

func (s space) total() int64 { return s.used + s.free }

// available returns the space that other files do not use. taken is the store's own size in bytes.
func (s space) available(taken int64) int64 { return min(s.total(), s.free+taken) }
