// Package observed lists past sizes of the public checksum database, so that a new cluster can date
// versions that were published before it started.
package observed

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// publicKey is the verifier key of sum.golang.org.
const publicKey = "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"

//go:embed pairs.txt
var shipped string

// Pair states that a checksum database had at least Size records at Time.
type Pair struct {
	Size int64
	Time time.Time
}

// Pairs returns the shipped observations of the database with the given verifier key, in ascending
// order of size and time. It returns nil for any database other than sum.golang.org.
func Pairs(verifierKey string) []Pair {
	if verifierKey != publicKey {
		return nil
	}
	pairs, err := parse(shipped)
	if err != nil {
		panic(err) // the tests parse the same text
	}
	return pairs
}

// parse reads lines of the form "SIZE TIME SOURCE".
func parse(text string) ([]Pair, error) {
	var pairs []Pair
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 3 {
			return nil, fmt.Errorf("pairs.txt:%d: want a size, a time and a source", i+1)
		}
		size, err := strconv.ParseInt(fields[0], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("pairs.txt:%d: %w", i+1, err)
		}
		at, err := time.Parse(time.RFC3339, fields[1])
		if err != nil {
			return nil, fmt.Errorf("pairs.txt:%d: %w", i+1, err)
		}
		if n := len(pairs); n > 0 && (size <= pairs[n-1].Size || !at.After(pairs[n-1].Time)) {
			return nil, fmt.Errorf("pairs.txt:%d: size and time must be greater than on the previous line", i+1)
		}
		pairs = append(pairs, Pair{Size: size, Time: at})
	}
	return pairs, nil
}
