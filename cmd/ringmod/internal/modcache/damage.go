package modcache

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/mod/sumdb/dirhash"

	"github.com/ringmod/ringmod/internal/modules/verify"
)

// ErrDamagedZip means that only the cached zip is damaged. Builds do not read the zip.
var ErrDamagedZip = errors.New("the cached zip is damaged, but the extracted files are intact")

// Damage describes what is wrong with a version that the go command considers complete. It returns
// nil if the version is not extracted, or if HasSource reports true.
func (e *Entry) Damage() error {
	if !e.isExtracted("") {
		return nil
	}
	err := e.compareWithZip()
	if err != nil && e.filesMatchSum() {
		return ErrDamagedZip
	}
	return err
}

// filesMatchSum reports whether the extracted files have the recorded hash. It reads all of them.
// The files of a zip with directory entries never match, as in "go mod verify".
func (e *Entry) filesMatchSum() bool {
	sum, err := dirhash.HashDir(e.dir, e.mod.String(), dirhash.Hash1)
	return err == nil && sum == e.recordedSum()
}

// compareWithZip checks that each file in the cached zip is extracted and has the right size.
func (e *Entry) compareWithZip() error {
	e.cache.zips <- struct{}{}
	defer func() { <-e.cache.zips }()
	f, err := os.Open(e.base + ".zip")
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return err
	}
	z, err := verify.Directory(f, info.Size())
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name(), err)
	}
	prefix := e.mod.String() + "/"
	for _, file := range z.File {
		if strings.HasSuffix(file.Name, "/") {
			continue
		}
		name := filepath.Join(e.dir, strings.TrimPrefix(file.Name, prefix))
		info, err := os.Lstat(name)
		if err != nil {
			return err
		}
		if uint64(info.Size()) != file.UncompressedSize64 {
			return fmt.Errorf("%s has %d bytes instead of %d", name, info.Size(), file.UncompressedSize64)
		}
	}
	return nil
}
