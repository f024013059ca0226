// Package modbody reads module files that arrive as streams.
package modbody

import (
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// GoMod returns the go.mod that body, the .mod or zip t, is or contains. It returns nil for a zip without one, and closes body.
func GoMod(t target.Target, body io.ReadCloser) ([]byte, error) {
	defer body.Close()
	if t.Kind == target.Zip {
		return WithZip(body, func(r io.ReaderAt, size int64) ([]byte, error) { return modhash.ModInZip(t.Module(), r, size) })
	}
	data, err := io.ReadAll(io.LimitReader(body, upstream.Limit(t.Kind)))
	if err != nil {
		return nil, err
	}
	return data, nil
}

// WithZip calls read with a zip, after copying it to a temporary file if it is a stream.
func WithZip[T any](body io.Reader, read func(r io.ReaderAt, size int64) (T, error)) (result T, err error) {
	stored, seekable := cacheapi.Seekable(body)
	if content, ok := cacheapi.RandomAccess(body); ok && seekable {
		size, err := stored.Seek(0, io.SeekEnd)
		if err != nil {
			return result, err
		}
		return read(content, size)
	}
	file, size, err := sysfile.CopyToTemp(io.LimitReader(body, upstream.Limit(target.Zip)))
	if err != nil {
		return result, err
	}
	defer func() { _ = file.Close() }()
	return read(file, size)
}
