package bundle

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

func TestMissingProofsAreRecognizedFromNewAndOldNodes(t *testing.T) {
	t.Parallel()
	const db = "sum.golang.org"
	reworded := func(part cache.ProofPart) cache.Error {
		return cache.Error{Text: "any text", MissingProof: cache.MissingProof{Database: db, Part: part}}
	}
	for name, tc := range map[string]struct {
		err  cache.Error
		want missing
	}{
		"tile":                {reworded(cache.ProofTree), missing{database: db}},
		"record":              {reworded(cache.ProofRecord), missing{database: db, record: true}},
		"unknown version":     {reworded(cache.ProofUnknownVersion), missing{database: db, unknown: true}},
		"old tile":            {cache.Error{Text: "the bundle has no sumdb/sum.golang.org/tile/8/0/001"}, missing{database: db}},
		"old record":          {cache.Error{Text: "the bundle has no sumdb/sum.golang.org/lookup/example.com/m@v1.0.0"}, missing{database: db, record: true}},
		"old unknown version": {cache.Error{Text: "checksum database sum.golang.org does not know example.com/m@v1.0.0; if the module is private, list it with --private"}, missing{database: db, unknown: true}},
		"module file":         {cache.Error{Text: "the bundle has no example.com/m/@v/v1.0.0.mod"}, missing{}},
	} {
		if got, ok := wanted(wire.Detail(&tc.err)); got != tc.want || ok != (tc.want != missing{}) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, ok, tc.want)
		}
	}
}
