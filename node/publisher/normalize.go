package publisher

import (
	"archive/zip"
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// maxReport limits the total size in bytes of the file names and reasons in a PublishResponse.
const maxReport = 512 << 10

// normalize sets v.content to the zip that the go command would build from the uploaded files, and
// v.report to how that zip differs from the upload. On success, the caller must call v.release.
func (v *version) normalize(ctx context.Context, upload io.ReaderAt, size int64) error {
	z, err := verify.Directory(upload, size)
	if errors.Is(err, zip.ErrFormat) {
		return malformed("the upload (%d bytes) is not a zip file", size)
	}
	if err != nil {
		return uploadError(ctx, err)
	}
	contents, err := modpack.FromZip(ctx, v.Version, z)
	if err != nil {
		return uploadError(ctx, err)
	}
	contents.Report(&v.report, maxReport)
	if contents.Matches(z) {
		v.content, v.release = io.NewSectionReader(upload, 0, size), func() {}
		return nil
	}
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	if err = contents.WriteZip(ctx, file); err == nil {
		size, err = file.Seek(0, io.SeekCurrent)
	}
	if err != nil {
		_ = file.Close()
		return uploadError(ctx, err)
	}
	v.content, v.release = io.NewSectionReader(file, 0, size), func() { _ = file.Close() }
	return nil
}

// uploadError reports err as a malformed upload, unless ctx is done or the disk failed.
func uploadError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if _, disk := errors.AsType[*fs.PathError](err); disk {
		return err
	}
	return malformed("%v", err)
}
