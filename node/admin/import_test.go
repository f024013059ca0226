package admin

import (
	"context"
	"io"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// fullDisk is a Filler that can stream an object but fails requests that wait until it is stored.
type fullDisk struct{}

func (fullDisk) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Whole {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: "the cache could not store it"}
	}
	return &cacheapi.Object{Source: cacheapi.Inflight, Body: io.NopCloser(strings.NewReader("bytes"))}, nil
}

func TestImportFailsIfTheFileCannotBeStored(t *testing.T) {
	t.Parallel()
	i := &importer{fill: fullDisk{}}
	if existed, err := i.get(t.Context(), target.MustParse("example.com/m/@v/v1.0.0.zip"), nil, nil); existed || cacheapi.ReasonOf(err) != cacheapi.Busy {
		t.Errorf("got %v, %v, want false and a Busy error", existed, err)
	}
}

func (fullDisk) Name(context.Context, module.Version) {}
