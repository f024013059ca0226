package store

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// ErrDiffers means that a commit was refused because it would replace a quarantined object (a Loss)
// with content that differs from that object's recorded hash.
var ErrDiffers = errors.New("content differs from the recorded hash of the quarantined copy")

// Loss is an object that was quarantined as corrupt and has not been stored again.
type Loss struct {
	Entry           // the index entry that the object had
	Found time.Time // when the object was quarantined
}

// lossVersion is the format version, and the first byte, of an encoded Loss:
//
//	loss = 1 size(uvarint) stored h1(string) verified(1 byte) sha256(32 bytes) found
const lossVersion = 1

func (l *Loss) encode() []byte {
	r := record{Entry: l.Entry}
	b := r.encode()
	b[0] = lossVersion
	return table.AppendTime(b, l.Found)
}

func decodeLoss(name string, b []byte) (Loss, error) {
	d := table.Decoder{Rest: b}
	d.Version(lossVersion)
	l := Loss{Entry: readEntry(&d, name, true), Found: d.Time()}
	if d.Bad {
		return Loss{}, errCodec
	}
	return l, nil
}

// Lost returns the Loss recorded for an object. It returns fs.ErrNotExist if there is none or the
// object is purged. Storing the object again deletes the Loss.
func (d *Disk) Lost(name string) (Loss, error) {
	if d.purged(name) {
		return Loss{}, notExist(name)
	}
	return readOne(d.index, bucketLost, name, decodeLoss)
}

// Losses returns up to limit records of lost objects in name order. next is where to continue, or
// "" at the end.
func (d *Disk) Losses(from string, limit int) (losses []Loss, next string, err error) {
	losses, next, err = readPage(d.index, bucketLost, "", from, limit, valueOnly(decodeLoss))
	return slices.DeleteFunc(losses, func(l Loss) bool { return d.purged(l.Name) }), next, err
}

// LossNews returns a channel that is signaled when a Loss is recorded.
func (d *Disk) LossNews() <-chan struct{} { return d.lossFound }

// Forget deletes an object's Loss, so that different content can be stored under its name.
func (d *Disk) Forget(name string) error {
	if _, err := d.Lost(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return d.index.remove(name, bucketLost)
}

// lossWrite returns the index write that records r as lost. The caller must signal lossFound.
func lossWrite(r *record) *indexWrite {
	l := Loss{Entry: r.Entry, Found: time.Now().UTC()}
	return &indexWrite{bucket: bucketLost, name: r.Name, value: seal(bucketLost, r.Name, l.encode())}
}

// checkReplacement returns ErrDiffers if r would replace a lost module file with different content.
// Other objects are exempt, because a checksum database record may come with a newer tree head.
func (d *Disk) checkReplacement(r *record) error {
	if versionOf(r.Name) == r.Name {
		return nil
	}
	if l, err := d.Lost(r.Name); err == nil && l.SHA256 != r.SHA256 {
		return ErrDiffers
	}
	return nil
}
