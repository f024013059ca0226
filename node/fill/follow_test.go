package fill

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/local"
)

type unopenable struct{ store.Pending }

func (unopenable) Open() (store.File, error) { return nil, os.ErrDeadlineExceeded }

func TestReaderFinishesFromTheCompletedZipIfItCannotOpenTheNewFile(t *testing.T) {
	t.Parallel()
	const content = "the whole zip"
	size := int64(len(content))
	open := func(n int64) store.File {
		return &sharedFile{io.NewSectionReader(strings.NewReader(content), 0, n), func() {}}
	}
	fl := newFlight("example.com/m/@v/v1.0.0.zip")
	fl.enter()
	r := &fillReader{ctx: t.Context(), flight: fl, file: open(4), offset: 4, stopWaiting: func() {}}
	defer r.Close()
	fl.pending, fl.written, fl.verified = unopenable{}, size, true
	fl.entry.Size, fl.file = size, open(size)
	fl.finish(local.Small{}, nil)
	if got, err := io.ReadAll(r); err != nil || string(got) != content[4:] {
		t.Errorf("got %q, %v, want %q", got, err, content[4:])
	}
}
