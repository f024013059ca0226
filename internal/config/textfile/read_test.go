package textfile_test

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

func TestInputPastTheLimitIsRefused(t *testing.T) {
	t.Parallel()
	limit, name := textfile.Limit{Bytes: 4, Kind: "a test file"}, filepath.Join(t.TempDir(), "file")
	if _, err := limit.ReadFile(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: got %v", err)
	}
	for text, fits := range map[string]bool{"": true, "1234": true, "12345": false} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := limit.ReadFile(name)
		large, refused := errors.AsType[*textfile.TooLargeError](err)
		if fits && (err != nil || string(got) != text) || !fits && (!refused || large.Name != name) {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	_, err := limit.ReadAll("endless", rand.Reader)
	if _, refused := errors.AsType[*textfile.TooLargeError](err); !refused {
		t.Errorf("endless input: got %v", err)
	}
}
