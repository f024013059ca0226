package document

import (
	"time"

	"github.com/ringmod/ringmod/internal/store"
)

// origin says where the body of a document comes from.
type origin uint8

const (
	noDocument origin = iota
	fromSource        // the source's response, unchanged except for purges
	sourceless        // marks a module that was imported or that its source lacks, and lists the imported versions
	computed          // resolved among the stored files; never saved
)

// document is a store.Document whose time is that of its origin. The zero value stands for none.
type document struct {
	store.Document

	origin origin
}

// sourcelessAge is added to the age of a sourceless list on disk, in the archive and between nodes. That is the
// only mark which all releases replicate, and it makes any list from a source newer.
const sourcelessAge = 25 * 365 * 24 * time.Hour

// decode converts a document from a disk, the archive or another node.
func decode(doc store.Document) document {
	switch {
	case doc.Fetched.IsZero():
		return document{}
	case time.Since(doc.Fetched) > sourcelessAge*4/5: // allows for changes of the clock
		doc.Fetched = doc.Fetched.Add(sourcelessAge)
		return document{doc, sourceless}
	}
	return document{doc, fromSource}
}

// decodeAged is decode for a body that was the given age at a time.
func decodeAged(body []byte, age time.Duration, at time.Time) document {
	return decode(store.Document{Body: body, Fetched: at.Add(-age)})
}

// encode is the inverse of decode.
func (d document) encode() store.Document {
	if d.origin == sourceless {
		d.Fetched = d.Fetched.Add(-sourcelessAge)
	}
	return d.Document
}

func newSourceless(list []byte) document {
	return document{store.Document{Body: list, Fetched: time.Now()}, sourceless}
}

func newComputed(body []byte) document { return document{store.Document{Body: body}, computed} }

func (d document) isSaved() bool { return d.origin == fromSource || d.origin == sourceless }

// isNewer reports whether d replaces other.
func (d document) isNewer(other document) bool {
	if (d.origin == fromSource) != (other.origin == fromSource) {
		return d.origin == fromSource
	}
	return d.Fetched.After(other.Fetched)
}
