package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Document implements Documents.
func (d *Disk) Document(name string) (Document, error) {
	if _, err := d.path("open", name); err != nil {
		return Document{}, err
	}
	if d.purged(name) {
		return Document{}, notExist(name)
	}
	if err := d.Dead(); err != nil {
		return Document{}, err
	}
	doc, err := readOne(d.index, bucketDocuments, name, func(_ string, payload []byte) (Document, error) { return decodeDocument(payload) })
	if errors.Is(err, fs.ErrNotExist) {
		err = notExist(name)
	}
	return doc, err
}

// PutDocument implements Documents. A version list is also written to a file under objects, so that
// the directory works as a GOPROXY.
func (d *Disk) PutDocument(name string, doc Document) error {
	path, err := d.path("create", name)
	if err != nil {
		return err
	}
	if err := d.ReadOnly(); err != nil {
		return fmt.Errorf("storing %s: %w", name, err)
	}
	release, err := d.names.Lock(context.Background(), name)
	if err != nil {
		return err
	}
	defer release()
	if d.purged(name) {
		return fmt.Errorf("storing %s: %w", name, ErrPurged)
	}
	if err := d.index.put(bucketDocuments, name, encodeDocument(doc)); err != nil {
		return fmt.Errorf("storing %s: %w", name, d.checkWriteError(err))
	}
	if isListFile(name) {
		if err := d.writeListFile(path, doc.Body); err != nil {
			d.logger.Warn("failed to write version list file", "key", name, "err", err)
		}
	}
	if d.purged(name) { // purged during the write
		return fmt.Errorf("storing %s: %w", name, d.removePurged(name))
	}
	return nil
}

// writeListFile replaces a version list file. The store never reads it, so it is not synced.
func (d *Disk) writeListFile(path string, body []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return err
	}
	f, err := d.createTemp("tmp")
	if err != nil {
		return err
	}
	_, err = f.Write(body)
	if err = errors.Join(err, f.Close()); err == nil {
		err = d.place(f.Name(), path)
	}
	if err != nil {
		sysfile.Remove(f.Name()) //nolint:errcheck // leftovers are deleted at startup
	}
	return err
}
