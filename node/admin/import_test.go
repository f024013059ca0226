package admin

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// fullDisk is a Filler that can stream an object but fails requests that wait until it is stored.
type fullDisk struct{}

func (fullDisk) Get(_ context.Context, req cache.Request) (*cache.Object, error) {
	if req.Whole {
		return nil, &cache.Error{Reason: cache.Busy, Text: "the cache could not store it"}
	}
	return &cache.Object{Source: cache.Inflight, Body: io.NopCloser(strings.NewReader("bytes"))}, nil
}

func TestImportFailsIfTheFileCannotBeStored(t *testing.T) {
	t.Parallel()
	i := &importer{fill: fullDisk{}}
	if existed, err := i.get(t.Context(), target.MustParse("example.com/m/@v/v1.0.0.zip"), nil, nil); existed || cache.ReasonOf(err) != cache.Busy {
		t.Errorf("got %v, %v, want false and a Busy error", existed, err)
	}
}
