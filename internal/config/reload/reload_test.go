package reload_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
)

func parse(data []byte) (string, error) {
	if bytes.Contains(data, []byte("bad")) {
		return "", errors.New("line 1 is bad")
	}
	return string(data), nil
}

// write replaces a file by renaming, as editors and orchestrators do. It sets the modification time
// to the given number of seconds after a fixed date.
func write(t *testing.T, file, text string, seconds int) {
	t.Helper()
	next := file + ".next"
	if err := os.WriteFile(next, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	when := time.Unix(1_700_000_000+int64(seconds), 0)
	if err := errors.Join(os.Chtimes(next, when, when), os.Rename(next, file)); err != nil {
		t.Fatal(err)
	}
}

func TestChangedFileIsReloadedOnlyIfItIsValid(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "settings")
	write(t, file, "one", 0)
	var log bytes.Buffer
	f, err := reload.Open(reload.Config[string]{File: file, Max: 10, Parse: parse, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		text, want string
		logged     string // expected in the log so far
	}{
		{"one", "one", ""},
		{"two", "two", ""},
		{"bad", "two", "line 1 is bad"},
		{"ten bytes.", "ten bytes.", "valid again"},
		{"eleven byte", "ten bytes.", "10 bytes"},
	} {
		write(t, file, step.text, i)
		for range 2 {
			if got := f.Current(t.Context()); got != step.want {
				t.Errorf("%q: got %q, want %q", step.text, got, step.want)
			}
		}
		if got := log.String(); !strings.Contains(got, step.logged) || strings.Count(got, "level=ERROR") > 2 {
			t.Errorf("%q: logged %q, want %q once", step.text, got, step.logged)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if got := f.Current(t.Context()); got != "ten bytes." {
		t.Errorf("removed: got %q", got)
	}
}

func TestOpenFailsForMissingOrInvalidFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "settings")
	if _, err := reload.Open(reload.Config[string]{File: file, Max: 10, Parse: parse}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing: %v", err)
	}
	write(t, file, "bad", 0)
	if _, err := reload.Open(reload.Config[string]{File: file, Max: 10, Parse: parse}); err == nil || err.Error() != file+": line 1 is bad" {
		t.Errorf("bad: %v", err)
	}
}

func TestContentIsDecodedBeforeParsing(t *testing.T) {
	t.Parallel()
	for name, saved := range map[string]string{
		"with a byte-order mark":  "\ufeffa b\nc\n",
		"with CRLF line endings":  "a b\r\nc\r\n",
		"as UTF-16 by PowerShell": "\xff\xfea\x00 \x00b\x00\r\x00\n\x00c\x00\r\x00\n\x00",
	} {
		file := filepath.Join(t.TempDir(), "settings")
		write(t, file, saved, 0)
		f, err := reload.Open(reload.Config[string]{File: file, Max: 100, Parse: parse})
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Current(t.Context()); got != "a b\nc\n" {
			t.Errorf("saved %s: got %q", name, got)
		}
	}
}

func TestFileIsNotReloadedWithinTheInterval(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "settings")
	write(t, file, "one", 0)
	f, err := reload.Open(reload.Config[string]{File: file, Max: 10, Parse: parse, Interval: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	write(t, file, "two", 1)
	if got := f.Current(t.Context()); got != "one" {
		t.Errorf("got %q, want the previous content", got)
	}
}

func TestPartlyWrittenFileIsNotLoaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const settle = time.Second / 2
		file := filepath.Join(t.TempDir(), "settings")
		write(t, file, "a b", 0)
		f, err := reload.Open(reload.Config[string]{File: file, Max: 10, Parse: parse, Interval: time.Second, Settle: settle})
		if err != nil {
			t.Fatal(err)
		}
		for i, step := range []struct {
			after, age time.Duration // age is negative if the file system's clock is ahead
			text, want string
		}{
			{time.Second, 0, "a", "a b"},
			{settle, 0, "a bad", "a b"},
			{settle, -time.Hour, "a b c", "a b"},
			{settle, -time.Hour, "a b c", "a b c"},
			{time.Second, settle, "d", "d"},
		} {
			time.Sleep(step.after)
			modified := time.Now().Add(-step.age)
			if err := errors.Join(os.WriteFile(file, []byte(step.text), 0o600), os.Chtimes(file, modified, modified)); err != nil {
				t.Fatal(err)
			}
			if got := f.Current(t.Context()); got != step.want || f.Failure() != "" {
				t.Errorf("step %d: got %q and failure %q, want %q", i, got, f.Failure(), step.want)
			}
		}
	})
}
