package store

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/table/codec"
)

// ErrDiffers says that an object is not taken in place of a copy that was bad, as it has
// other bytes than that one had when it was good.
var ErrDiffers = errors.New("content differs from the recorded hash of the quarantined copy")

// Loss is an object whose copy was bad, and which has not come back since.
type Loss struct {
	Entry           // as it was recorded
	Found time.Time // when the copy was set aside
}

// A loss is kept as
//
//	loss = 1 size(uvarint) stored h1(string) verified(1 byte) sha256(32 bytes) found
const lossVersion = 1

func (l *Loss) encode() []byte {
	r := record{Entry: l.Entry}
	b := r.encode()
	b[0] = lossVersion
	return codec.AppendTime(b, l.Found)
}

func decodeLoss(name string, b []byte) (Loss, error) {
	d := codec.Decoder{Rest: b}
	d.Version(lossVersion)
	l := Loss{Entry: readEntry(&d, name, true), Found: d.Time()}
	if d.Bad {
		return Loss{}, errCodec
	}
	return l, nil
}

// Lost returns what was recorded of an object whose copy was bad, until it is stored
// again; fs.ErrNotExist of any other, and of what is purged.
func (d *Disk) Lost(name string) (Loss, error) {
	if d.purged(name) {
		return Loss{}, notExist(name)
	}
	return readOne(d.index, bucketLost, name, decodeLoss)
}

// Losses returns, in the order of their names, the objects that Lost knows among the next
// most from a name on, and the name to go on from, "" at the end.
func (d *Disk) Losses(from string, limit int) (losses []Loss, next string, err error) {
	losses, next, err = readPage(d.index, bucketLost, "", from, limit, valueOnly(decodeLoss))
	return slices.DeleteFunc(losses, func(l Loss) bool { return d.purged(l.Name) }), next, err
}

// LossNews receives a value after something was lost.
func (d *Disk) LossNews() <-chan struct{} { return d.lossFound }

// Forget makes Lost know nothing of an object, so that any bytes are taken.
func (d *Disk) Forget(name string) error {
	if _, err := d.Lost(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return d.index.remove(name, bucketLost)
}

// lose returns what to write when the copy of an object is gone against our will. The
// caller says so on lossNews.
func lossWrite(r *record) *indexWrite {
	l := Loss{Entry: r.Entry, Found: time.Now().UTC()}
	return &indexWrite{bucket: bucketLost, name: r.Name, value: seal(bucketLost, r.Name, l.encode())}
}

// mayReplace returns ErrDiffers for bytes that must not take the place of a lost
// object. The record of a checksum database may come with another tree head.
func (d *Disk) checkReplacement(r *record) error {
	if versionOf(r.Name) == r.Name {
		return nil
	}
	if l, err := d.Lost(r.Name); err == nil && l.SHA256 != r.SHA256 {
		return ErrDiffers
	}
	return nil
}
