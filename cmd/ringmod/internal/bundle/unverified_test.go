package bundle

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

func TestMissingProofErrorsAreRecognizedByTheirFields(t *testing.T) {
	t.Parallel()
	const db = "sum.golang.org"
	reworded := func(part cacheapi.ProofPart) cacheapi.Error {
		return cacheapi.Error{Text: "any text", MissingProof: cacheapi.MissingProof{Database: db, Part: part}}
	}
	for name, tc := range map[string]struct {
		err  cacheapi.Error
		want missingProof
	}{
		"tile":            {reworded(cacheapi.ProofTree), missingProof{database: db}},
		"record":          {reworded(cacheapi.ProofRecord), missingProof{database: db, record: true}},
		"unknown version": {reworded(cacheapi.ProofUnknownVersion), missingProof{database: db, unknown: true}},
		"module file":     {cacheapi.Error{Text: "the bundle has no example.com/m/@v/v1.0.0.mod"}, missingProof{}},
	} {
		if got, ok := missingProofOf(wire.Detail(&tc.err)); got != tc.want || ok != (tc.want != missingProof{}) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, ok, tc.want)
		}
	}
}
