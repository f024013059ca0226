package admincmd

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"crypto/sha256"
	"errors"
	"io"

	"google.golang.org/protobuf/encoding/protodelim"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// A file is the line "ringmod backup 1", the size-delimited messages of BackupService.Backup compressed
// with DEFLATE, and the SHA-256 of everything before it.

const backupMagic = "ringmod backup 1\n"

// Errors returned by readBackup.
var (
	errNotBackup     = errors.New("not a file from 'ringmod backup', or from a newer release")
	errDamagedBackup = errors.New("the backup is damaged or truncated; use another copy")
)

// backupVisitor receives the parts of a backup in order.
type backupVisitor func(*ringmodv1.BackupResponse) error

// writeBackup writes the parts that produce passes to its argument.
func writeBackup(w io.Writer, produce func(backupVisitor) error) error {
	sum := sha256.New()
	buffered := bufio.NewWriter(io.MultiWriter(w, sum))
	_, _ = buffered.WriteString(backupMagic)                    // Flush repeats the first error
	compressed, _ := flate.NewWriter(buffered, flate.BestSpeed) // the level is valid
	err := produce(func(part *ringmodv1.BackupResponse) error {
		_, err := protodelim.MarshalTo(compressed, part)
		return err
	})
	if err = cmp.Or(err, compressed.Close(), buffered.Flush()); err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	return err
}

// readBackup verifies a whole file, and then visits its parts.
func readBackup(file io.ReaderAt, size int64, visit backupVisitor) error {
	start, end := int64(len(backupMagic)), size-sha256.Size
	head, err := io.ReadAll(io.NewSectionReader(file, 0, start))
	if err != nil || string(head) != backupMagic {
		return cmp.Or(err, errNotBackup)
	}
	if end < start {
		return errDamagedBackup
	}
	sum := sha256.New()
	_, err = io.Copy(sum, io.NewSectionReader(file, 0, end))
	want, readErr := io.ReadAll(io.NewSectionReader(file, end, sha256.Size))
	if !bytes.Equal(sum.Sum(nil), want) {
		return cmp.Or(err, readErr, errDamagedBackup)
	}
	parts := bufio.NewReader(flate.NewReader(io.NewSectionReader(file, start, end-start)))
	for first := true; ; first = false {
		part := &ringmodv1.BackupResponse{}
		if protodelim.UnmarshalFrom(parts, part) != nil || first != (part.GetHeader() != nil) {
			return errDamagedBackup
		}
		if err := visit(part); err != nil || part.GetCoverage() != nil {
			return err
		}
	}
}
