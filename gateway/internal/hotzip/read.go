package hotzip

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/verified"
)

const fileLabel = "ringmod-zip"

var (
	errUnverified = errors.New("no node has verified the zip")
	errDigest     = errors.New("the copy does not match its digest")
)

// read copies a zip of the given size from its source into a sealed file.
func (c *Cache) read(ctx context.Context, t target.Target, size int64) (*zip, error) {
	obj, err := c.cfg.Open(ctx, t)
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	switch {
	case obj.Unverified:
		return nil, errUnverified
	case obj.Size >= 0 && obj.Size != size:
		return nil, cache.ErrLength
	}
	file, err := sysfile.CreateMemory(fileLabel)
	if err != nil {
		return nil, err
	}
	digest, err := copySealed(file, obj, size)
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &zip{file: file, refs: 1, meta: cache.Object{
		Size: size, SHA256: digest, ModTime: cmp.Or(obj.ModTime, time.Now()),
		H1: obj.H1, Verified: obj.Verified, Private: obj.Private, Source: cache.Memory,
	}}, nil
}

// copySealed writes obj to file and seals it. Only then does it verify the content, so that no
// change can go unnoticed. It returns the digest.
func copySealed(file *os.File, obj *cache.Object, size int64) (digest [sha256.Size]byte, err error) {
	buf := verified.Buffer()
	defer verified.Recycle(buf)
	source, sum := io.LimitReader(obj.Body, size+1), sha256.New()
	if obj.SHA256 == digest { // the source is the spool of a fill, which has no digest
		source = io.TeeReader(source, sum)
	}
	n, err := io.CopyBuffer(struct{ io.Writer }{file}, source, buf[:])
	if err == nil && n != size {
		err = cache.ErrLength
	}
	if err == nil {
		err = sysfile.Seal(file)
	}
	if err != nil {
		return digest, err
	}
	digest = cmp.Or(obj.SHA256, [sha256.Size]byte(sum.Sum(nil)))
	sum.Reset()
	if _, err := io.CopyBuffer(sum, io.NewSectionReader(file, 0, size+1), buf[:]); err != nil {
		return digest, err
	}
	if [sha256.Size]byte(sum.Sum(nil)) != digest {
		return digest, errDigest
	}
	return digest, nil
}
