package store

import (
	"context"
	"io/fs"
	"os"

	"github.com/ringmod/ringmod/internal/store/crcfile"
)

// At implements crcfile.Checksums.
func (r *record) At(off int64) (size int64, sum uint32) {
	return r.Size, crcfile.SumAt(r.sums, r.Size, off)
}

// verifiedFile is a File that returns only bytes that match the checksum of their chunk.
type verifiedFile struct {
	*crcfile.Reader

	file *os.File
}

func (d *Disk) verified(name string, f *os.File, want crcfile.Checksums) *verifiedFile {
	return &verifiedFile{crcfile.NewReader(f, want, func(cause error) { d.quarantineOpen(name, f, cause) }), f}
}

// quarantineOpen quarantines the object whose open file f failed verification, unless the object
// has been replaced or removed, or is not committed yet.
//
//nolint:contextcheck,nolintlint // reads have no context, and the quarantine must outlive a canceled request
func (d *Disk) quarantineOpen(name string, f *os.File, cause error) {
	d.checked.Remove(name) // if the name cannot be locked in time, the next Open detects the corruption
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	path, release, err := d.lockPath(ctx, "read", name)
	if err != nil {
		return
	}
	defer release()
	opened, err := f.Stat()
	if err != nil {
		return
	}
	if stored, err := os.Stat(path); err == nil && os.SameFile(opened, stored) {
		_ = d.handleVerifyError(ctx, name, path, &badCopyError{cause}) // it logs the outcome
	}
}

// Name and Stat let the zip verifier read the file directly, without making a copy.
func (f *verifiedFile) Name() string               { return f.file.Name() }
func (f *verifiedFile) Stat() (fs.FileInfo, error) { return f.file.Stat() }

func (f *verifiedFile) Close() error {
	defer f.Release()
	return f.file.Close()
}
