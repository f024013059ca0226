package hotzip

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

const fileLabel = "ringmod-zip"

var (
	errUnverified = errors.New("no node has verified the zip")
	errDigest     = errors.New("the copy does not match its digest")
)

// read copies a zip of the given size from its source into a sealed file.
func (c *Cache) read(ctx context.Context, t target.Target, size int64) (*zip, error) {
	obj, err := c.cfg.Open(ctx, t, cacheapi.OnlyIfCached)
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	switch {
	case obj.Unverified:
		return nil, errUnverified
	case obj.Size >= 0 && obj.Size != size:
		return nil, cacheapi.ErrLength
	}
	file, err := sysfile.CreateMemory(fileLabel)
	if err != nil {
		return nil, err
	}
	if err := copySealed(file, obj, size); err != nil {
		_ = file.Close()
		return nil, err
	}
	return &zip{file: file, refs: 1, meta: cacheapi.Object{
		Size: size, SHA256: obj.SHA256, ModTime: cmp.Or(obj.ModTime, time.Now()),
		H1: obj.H1, Verified: obj.Verified, Private: obj.Private, Source: cacheapi.Memory,
	}}, nil
}

// currentDigest returns the digest of a zip at its source. It makes a source that has lost the zip fetch
// it again, because no client's request would.
func (c *Cache) currentDigest(ctx context.Context, t target.Target) (digest [sha256.Size]byte, err error) {
	obj, err := c.cfg.Open(ctx, t, cacheapi.AllowFill)
	if err != nil {
		return digest, err
	}
	defer obj.Body.Close()
	switch {
	case obj.Unverified:
		return digest, errUnverified
	case obj.SHA256 != [sha256.Size]byte{}:
		return obj.SHA256, nil
	}
	return crcfile.SHA256(obj.Body) // the header of a fill has no digest
}

// copySealed writes obj to file and seals it. Only then does it verify the content, so that no
// change can go unnoticed.
func copySealed(file *os.File, obj *cacheapi.Object, size int64) error {
	sysfile.UseHugePages(file, size)
	n, err := crcfile.Copy(file, io.LimitReader(obj.Body, size+1))
	if err != nil {
		return fmt.Errorf("copying to a memory file: %w", err)
	}
	if n != size {
		return cacheapi.ErrLength
	}
	if err := sysfile.Seal(file); err != nil {
		return fmt.Errorf("sealing the memory file: %w", err)
	}
	digest, err := crcfile.SHA256(io.NewSectionReader(file, 0, size+1))
	if err != nil {
		return fmt.Errorf("hashing the memory file: %w", err)
	}
	if digest != obj.SHA256 {
		return errDigest
	}
	return nil
}
