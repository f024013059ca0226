package wire_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestSendZipFailsOnATruncatedSource(t *testing.T) {
	t.Parallel()
	for _, want := range []error{io.ErrUnexpectedEOF, fmt.Errorf("reading: %w", io.EOF)} {
		zip := io.MultiReader(strings.NewReader("PK"), iotest.ErrReader(want))
		if err := wire.SendZip(module.Version{}, zip, func(*ringmodv1.PublishRequest) error { return nil }); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
