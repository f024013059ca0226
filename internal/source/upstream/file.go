package upstream

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"syscall"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// openFile opens t in the directory of a file:// entry. A missing file is NotFound only if the
// directory exists, because an unmounted directory does not prove that the file is absent.
func openFile(e entry, t target.Target, v Validators) (*Response, *cacheapi.Error) {
	name, dir := e.name, sysfile.FromURL(e.base.Path)
	path := filepath.Join(dir, filepath.FromSlash(t.String()))
	info, err := os.Stat(path)
	if err != nil {
		return nil, fileError(name, dir, t, err)
	}
	if !info.Mode().IsRegular() {
		return nil, broken(name, nil, "%s is not a regular file", t)
	}
	if info.Size() > Limit(t.Kind) {
		return nil, tooLarge(name, t.Kind)
	}
	modified := Validators{LastModified: info.ModTime().UTC().Format(http.TimeFormat)}
	if v.ETag == "" && v.LastModified == modified.LastModified {
		return &Response{Body: http.NoBody, Source: name, Validators: modified, NotModified: true}, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fileError(name, dir, t, err)
	}
	return &Response{Body: &fileBody{f, info.Size(), name}, Size: info.Size(), Source: name, Validators: modified}, nil
}

func fileError(name, dir string, t target.Target, err error) *cacheapi.Error {
	reason := err
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		reason = pathErr.Err // omit the path: the error's source already names the directory
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return broken(name, err, "failed to read %s: %v", t, reason)
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return broken(name, err, "directory does not exist")
	}
	return &cacheapi.Error{Reason: cacheapi.NotFound, Source: name, Text: "not found: " + t.String(), Err: err}
}

// fileBody reads as many bytes as the file had when it was opened, and fails if it has fewer.
type fileBody struct {
	f         *os.File
	remaining int64
	name      string
}

func (b *fileBody) Read(p []byte) (int, error) {
	if b.remaining == 0 {
		return 0, io.EOF
	}
	n, err := b.f.Read(p[:min(int64(len(p)), b.remaining)])
	b.remaining -= int64(n)
	switch {
	case errors.Is(err, io.EOF):
		return n, broken(b.name, nil, "file was truncated while being read")
	case err != nil:
		return n, broken(b.name, err, "failed to read file: %v", err)
	default:
		return n, nil
	}
}

func (b *fileBody) Close() error { return b.f.Close() }
