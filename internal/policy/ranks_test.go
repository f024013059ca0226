package policy

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestRanksSelectTheSameVersionsAsTheirRanges(t *testing.T) {
	t.Parallel()
	ends := strings.Fields("v0.1.0 v1 v1.2 v1.2.0-rc.1 v1.2.0 v1.2.1 v1.10.0 v2.0.0+incompatible")
	versions := strings.Fields("invalid v0.0.0-20200101000000-0123456789ab v0.1.0 v1.0.0 v1.2.0-rc.1 v1.2.0-rc.2 v1.2.0 v1.2.1 v1.9.0 v1.10.0 v2.0.0+incompatible v3.0.0")
	operators := []string{"", "<", "<=", ">", ">=", "!="}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		term := func() string { return operators[rng.IntN(len(operators))] + ends[rng.IntN(len(ends))] }
		var rules []*rule
		for range 4 {
			set, err := parseRange(term()+" || "+term(), false)
			if err != nil {
				t.Fatal(err)
			}
			rules = append(rules, &rule{versions: set})
		}
		b := rankVersions(rules)
		for _, r := range rules {
			for _, v := range versions {
				if _, want := r.versions.find(v); r.ranks.contains(b.rank(v)) != want {
					t.Fatalf("seed %d: %s in %v: want %t", seed, v, r.versions, want)
				}
			}
		}
	}
}
