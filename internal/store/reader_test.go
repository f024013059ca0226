package store

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

const readerName = "example.com/a/@v/v1.0.0.zip"

// openers are the ways to store and open an object. Each returns the open file and its path.
var openers = map[string]func(t *testing.T, d *Disk, data string) (File, string){
	"stored": func(t *testing.T, d *Disk, data string) (File, string) {
		t.Helper()
		mustCommit(t, d, readerName, data)
		d.checked.Remove(readerName)
		return mustOpen(t)(d.Open(t.Context(), readerName)), file(d, readerName)
	},
	"recently verified": func(t *testing.T, d *Disk, data string) (File, string) {
		t.Helper()
		mustCommit(t, d, readerName, data)
		eventually(t, "the verification is cached", func() bool {
			want(t, d, readerName, data)
			_, ok := d.checked.lookup(readerName)
			return ok
		})
		return mustOpen(t)(d.Open(t.Context(), readerName)), file(d, readerName)
	},
	"opened during the fill": func(t *testing.T, d *Disk, data string) (File, string) {
		t.Helper()
		return writeAndFollow(t, d.Create, data), file(d, readerName)
	},
	"hot": func(t *testing.T, d *Disk, data string) (File, string) {
		t.Helper()
		writeAndFollow(t, d.Hot().Create, data)
		o, _ := d.hot.objects.Peek(readerName)
		return mustOpen(t)(d.Hot().Open(t.Context(), readerName)), o.path
	},
}

func mustOpen(t *testing.T) func(*Object, error) File {
	t.Helper()
	return func(o *Object, err error) File {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { o.File.Close() })
		return o.File
	}
}

// writeAndFollow writes data in pieces and reads each piece back. It then commits the object and
// returns the reader, rewound to offset 0.
func writeAndFollow(t *testing.T, create func(string) (Pending, error), data string) File {
	t.Helper()
	p, err := create(readerName)
	if err != nil {
		t.Fatal(err)
	}
	f, err := p.Open()
	mustOpen(t)(&Object{File: f}, err)
	for data != "" {
		piece := data[:min(50_000, len(data))]
		data = data[len(piece):]
		if _, err := io.WriteString(p, piece); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(f); err != nil || string(got) != piece {
			t.Fatalf("read %d of %d written bytes, %v", len(got), len(piece), err)
		}
	}
	_, err = p.Commit(Proof{})
	if _, seekErr := f.Seek(0, io.SeekStart); err != nil || seekErr != nil {
		t.Fatal(err, seekErr)
	}
	return f
}

func TestOpenedObjectSupportsReadSeekAndReadAt(t *testing.T) {
	t.Parallel()
	data := content(readerName, 2*chunkSize+5)
	for name, open := range openers {
		f, _ := open(t, openTest(t, t.TempDir()), data)
		if err := iotest.TestReader(f, []byte(data)); err != nil {
			t.Errorf("%s: %.200v", name, err)
		}
	}
}

func TestReadOfBytesCorruptedAfterOpenReturnsErrCorrupt(t *testing.T) {
	t.Parallel()
	data := content(readerName, 3*chunkSize+5)
	for name, open := range openers {
		for _, test := range []struct {
			name         string
			offset, size int
			truncate     bool
		}{
			{name: "whole", size: len(data)},
			{name: "resumed", offset: 7, size: len(data) - 7},
			{name: "range", offset: chunkSize + 90, size: 20},
			{name: "truncated", size: len(data), truncate: true},
		} {
			t.Run(name+"/"+test.name, func(t *testing.T) {
				t.Parallel()
				d := openTest(t, t.TempDir())
				f, path := open(t, d, data)
				if !test.truncate {
					flip(t, path, chunkSize+100, 1)
				} else if err := os.Truncate(path, chunkSize+100); err != nil {
					t.Fatal(err)
				}
				got := make([]byte, test.size)
				n, err := f.ReadAt(got, int64(test.offset))
				if !errors.Is(err, cacheapi.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) || !strings.HasPrefix(data[test.offset:], string(got[:n])) {
					t.Errorf("ReadAt = %d, %v, want correct bytes and ErrCorrupt", n, err)
				}
				if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("the corrupt file is still in place: %v", err)
				}
				if _, err := d.Lost(readerName); (err == nil) != (name != "hot") {
					t.Errorf("Lost: %v; only stored objects need repair", err)
				}
			})
		}
	}
}

func TestReadErrorOnAReplacedOrClosedFileKeepsTheCurrentCopy(t *testing.T) {
	t.Parallel()
	data := content(readerName, chunkSize)
	d := openTest(t, t.TempDir())
	replaced, path := openers["stored"](t, d, data)
	flip(t, path, 0, 1)
	closed, _ := openers["stored"](t, d, data)
	closed.Close()
	for f, wantErr := range map[File]error{replaced: cacheapi.ErrCorrupt, closed: fs.ErrClosed} {
		if _, err := io.ReadAll(f); !errors.Is(err, wantErr) {
			t.Errorf("read: %v, want %v", err, wantErr)
		}
	}
	want(t, d, readerName, data)
}
