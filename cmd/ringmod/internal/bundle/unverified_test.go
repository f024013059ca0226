package bundle

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

func TestMissingProofErrorsAreRecognizedInCurrentAndOldFormats(t *testing.T) {
	t.Parallel()
	const db = "sum.golang.org"
	reworded := func(part cache.ProofPart) cache.Error {
		return cache.Error{Text: "any text", MissingProof: cache.MissingProof{Database: db, Part: part}}
	}
	for name, tc := range map[string]struct {
		err  cache.Error
		want missingProof
	}{
		"tile":                {reworded(cache.ProofTree), missingProof{database: db}},
		"record":              {reworded(cache.ProofRecord), missingProof{database: db, record: true}},
		"unknown version":     {reworded(cache.ProofUnknownVersion), missingProof{database: db, unknown: true}},
		"old tile":            {cache.Error{Text: "the bundle has no sumdb/sum.golang.org/tile/8/0/001"}, missingProof{database: db}},
		"old record":          {cache.Error{Text: "the bundle has no sumdb/sum.golang.org/lookup/example.com/m@v1.0.0"}, missingProof{database: db, record: true}},
		"old unknown version": {cache.Error{Text: "checksum database sum.golang.org does not know example.com/m@v1.0.0; if the module is private, list it with --private"}, missingProof{database: db, unknown: true}},
		"module file":         {cache.Error{Text: "the bundle has no example.com/m/@v/v1.0.0.mod"}, missingProof{}},
	} {
		if got, ok := missingProofOf(wire.Detail(&tc.err)); got != tc.want || ok != (tc.want != missingProof{}) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, ok, tc.want)
		}
	}
}
