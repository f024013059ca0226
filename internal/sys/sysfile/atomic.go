package sysfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// WriteAtomic replaces a file so that readers, even after a crash, see either the old or the new
// content. To make the new name durable, call SyncDir afterwards.
func WriteAtomic(path string, data []byte, mode fs.FileMode) error {
	return FillAtomic(path, mode, func(to io.Writer) error {
		_, err := to.Write(data)
		return err
	})
}

// FillAtomic is like WriteAtomic, but write() supplies the content. On error, path is unchanged.
func FillAtomic(path string, mode fs.FileMode, write func(to io.Writer) error) error {
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if err = write(temp); err == nil {
		err = errors.Join(temp.Chmod(mode), temp.Sync())
	}
	if err = errors.Join(err, temp.Close()); err == nil {
		err = Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	return nil
}
