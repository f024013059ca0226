package cacheapi_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestReadAllSucceedsOnlyOnUnwrappedEOFAtTheDeclaredSize(t *testing.T) {
	t.Parallel()
	broken := func(cause error) error { return &cacheapi.Error{Reason: cacheapi.Broken, Err: cause} }
	for _, end := range []error{io.EOF, io.ErrUnexpectedEOF, broken(io.EOF), broken(io.ErrUnexpectedEOF)} {
		for _, size := range []int64{4, 5} {
			want := end
			if end == io.EOF { //nolint:errorlint // a wrapped EOF is a failure
				want = map[int64]error{5: cacheapi.ErrLength}[size]
			}
			obj := cacheapi.Object{Size: size, Body: io.NopCloser(io.MultiReader(strings.NewReader("data"), iotest.ErrReader(end)))}
			if _, err := obj.ReadAll(10); !errors.Is(err, want) {
				t.Errorf("4 of %d bytes, then %v: got %v, want %v", size, end, err, want)
			}
		}
	}
}
