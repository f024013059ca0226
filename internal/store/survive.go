package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// markerSuffix is added to a complete temporary file's name to form the name of the marker file
// that Survive writes. The marker holds the object's name, a newline and its index value.
const markerSuffix = ".whole"

// Survive lets the next process commit p, which must be complete and verified, if this process is
// killed before Commit returns. Nothing is synced, so a power failure can still lose it. The caller
// must still commit or abort p.
//
// A type that wraps a Pending must have the method Unwrap() Pending. If the innermost Pending was
// not created by a Disk, the error wraps errors.ErrUnsupported.
func Survive(p Pending, proof Proof) error {
	switch p := unwrap(p).(type) {
	case *pending:
		return p.survive(proof)
	default:
		return fmt.Errorf("%w: %T is not on a disk and has no Unwrap method", errors.ErrUnsupported, p)
	}
}

func unwrap(p Pending) Pending {
	for {
		wrapper, ok := p.(interface{ Unwrap() Pending })
		if !ok {
			return p
		}
		p = wrapper.Unwrap()
	}
}

func (p *pending) survive(proof Proof) error {
	f := p.current()
	if f == nil || p.hot || p.failed != nil {
		return nil //nolint:nilerr // there is nothing to recover; Commit reports p.failed
	}
	p.survives.Store(true)
	return os.WriteFile(f.Name()+markerSuffix, append([]byte(p.name+"\n"), p.sum.record(p.name, proof).write().value...), fileMode)
}

// recoverTempFiles commits the temporary files that a killed process had marked with Survive.
func (d *Disk) recoverTempFiles() {
	entries, _ := os.ReadDir(filepath.Join(d.dir, "tmp"))
	for _, e := range entries {
		path, isMarker := strings.CutSuffix(filepath.Join(d.dir, "tmp", e.Name()), markerSuffix)
		if !isMarker {
			continue
		}
		if err := d.recoverTempFile(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			d.logger.Warn("failed to recover unfinished write", "path", path, "err", err)
		}
	}
}

func (d *Disk) recoverTempFile(path string) error {
	b, err := sysfile.ReadFile(path + markerSuffix)
	if err != nil {
		return err
	}
	name, value, _ := bytes.Cut(b, []byte("\n"))
	payload, err := unseal(bucketObjects, string(name), value)
	if err != nil {
		return err
	}
	r, err := decodeRecord(string(name), payload)
	if err != nil {
		return err
	}
	p := &pending{disk: d, name: r.Name}
	if p.path, err = d.path("create", r.Name); err != nil {
		return err
	}
	if p.file, err = sysfile.OpenFile(path, os.O_RDWR, 0); err != nil {
		return err
	}
	d.uses.pin(r.Name)
	defer p.release()
	defer p.drop()
	if err = checkChunks(context.Background(), p.file, r, nil); err == nil {
		err = p.commit(p.file, r)
	}
	return err
}
