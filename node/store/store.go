// Package store keeps a node's immutable objects and small mutable documents on disk.
//
// A name is an escaped target (see internal/target), which the store treats as a relative slash
// path. Names with empty, "." or ".." elements fail with fs.ErrInvalid, so no name can escape the
// directory. A name that ends in /@v/list is never an object, because Disk writes that file from
// the document of the same name.
//
// The store guarantees the following:
//
//   - An object is either complete or absent, even after a kill or a power failure. It is durable
//     when Commit returns.
//   - Reads return the committed bytes or fail. Disk verifies the CRC-32C of every chunk that is
//     read. Open also verifies the whole file, and caches that result for a day unless the inode,
//     size or change time changes. Corrupt files are quarantined.
//   - All methods are safe for concurrent use. An open file stays readable when its object is
//     replaced or removed.
//   - Disk evicts objects to stay within its limit. A full or failing disk still serves reads and
//     refuses writes with ErrReadOnly. An unreadable or hung disk fails calls immediately with ErrDead.
//
// The store does not fetch, retry or consult a checksum database. Callers verify content before
// they commit it; DiskConfig.Inspect verifies files whose index entry was lost.
//
// Features keep their own records in Disk.Tables. Package storetest has the tests that both
// implementations, Disk and Mem, must pass.
package store

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"
)

// File is what readers get. A read from a Disk's file fails if the content is corrupt.
// Only ReadAt and Close may be called concurrently with other methods.
type File interface {
	io.Reader
	io.ReaderAt
	io.Seeker
	io.Closer
}

type unusedKey struct{}

// Unused returns a context in which Open does not count as a use of the object: for copies
// to other nodes, and to see whether it is here.
func Unused(ctx context.Context) context.Context { return context.WithValue(ctx, unusedKey{}, true) }

type progressKey struct{}

// WithProgress returns a context in which Open, where it has to read an object before it
// can return it, calls tell again and again while the disk gives its bytes.
func WithProgress(ctx context.Context, notify func()) context.Context {
	return context.WithValue(ctx, progressKey{}, notify)
}

// Progress returns what Open is to call when it has read something.
func Progress(ctx context.Context) (notify func()) {
	if notify, ok := ctx.Value(progressKey{}).(func()); ok {
		return notify
	}
	return func() {}
}

// Proof is what is known of the content when it is committed.
type Proof struct {
	H1       string // "h1:" dirhash of a zip or go.mod; "" where there is none
	Verified bool   // a checksum database has confirmed it
}

// Entry describes an object.
type Entry struct {
	Name   string
	Size   int64 // bytes
	SHA256 [32]byte
	Proof
	Stored time.Time // when it was committed or adopted, local clock
}

// Object is an opened object. File stands at its start; the caller closes it.
type Object struct {
	Entry
	File File
}

// Store keeps objects.
type Store interface {
	// Open returns the object of that name. An absent one is fs.ErrNotExist; so
	// is a *CorruptError, which says that a copy was there and was bad. Any
	// other error says nothing about the object.
	Open(ctx context.Context, name string) (*Object, error)
	// Stat returns the entry of an object without reading the object, so that its
	// bytes may still turn out to be bad. An absent one is fs.ErrNotExist; so is
	// a file that Open would adopt.
	Stat(name string) (Entry, error)
	// Create begins an object. It becomes visible by Commit only; several may be
	// pending for one name, and the last Commit stays.
	Create(name string) (Pending, error)
	// Remove removes an object. Removing what is not there is no error.
	Remove(name string) error
	// Walk visits the entries whose name begins with prefix in the order of their
	// bytes, until visit returns false. No lock is held meanwhile: visit may use
	// the store, and changes made during the walk may or may not be seen. While a
	// Disk rebuilds a lost index, the walk is incomplete.
	Walk(ctx context.Context, prefix string, visit func(Entry) bool) error
}

// Pending is an object being written, by one writer. Any number of readers may
// follow it.
//
// The writer must end it with Commit or Abort. A Write that fails dooms it:
// Commit then returns the same error. Calls after the end return fs.ErrClosed.
// A wrapper needs an Unwrap method; see Survive.
type Pending interface {
	io.Writer
	// Reserve says that the object will have size bytes. Without it, room for them is
	// looked for as they come. An ErrFull dooms the object as a Write that fails does.
	Reserve(size int64) error
	// Open returns a reader of what has been written so far. It meets io.EOF at
	// that end and may go on once more is written; readers know by other means how
	// much is valid. It may be called by other goroutines, also after Commit while
	// the object is still in place (else fs.ErrNotExist), not after Abort.
	Open() (File, error)
	// Commit makes the object visible and durable, in place of an older one of
	// the name. After an error the pending object is gone and an older one may
	// be gone too.
	Commit(p Proof) (Entry, error)
	// Abort drops the object. It does nothing after Commit or another Abort.
	Abort()
}

// Document is a small mutable answer (list, latest, query, the head of a
// checksum database's tree) together with when and how it was got.
type Document struct {
	Body         []byte
	Fetched      time.Time // local clock; only good for an age
	ETag         string    // upstream's validator
	LastModified string    // upstream's validator
	Source       string    // where it came from
}

// Documents keeps documents. Both implementations of Store are Documents too;
// the names of objects and documents do not collide.
type Documents interface {
	// Document returns the document of that name, fs.ErrNotExist when absent. The
	// caller owns its Body.
	Document(name string) (Document, error)
	// PutDocument keeps d durably, in place of an older one of the name.
	PutDocument(name string, d Document) error
}

// CorruptError says that the copy of an object was bad and has been set aside.
// It is also fs.ErrNotExist: the object has to be got again.
type CorruptError struct {
	Name string
	Err  error // what was wrong with it
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("corrupt copy of %s quarantined: %v", e.Name, e.Err)
}

// Unwrap returns what was wrong with the copy.
func (e *CorruptError) Unwrap() error { return e.Err }

// Is makes a bad copy count as none.
func (e *CorruptError) Is(err error) bool { return err == fs.ErrNotExist }

// maxName is in bytes and well below bbolt's limit of a key.
const maxName = 4096

func checkName(op, name string) error {
	if !fs.ValidPath(name) || name == "." || len(name) > maxName || strings.ContainsAny(name, "\x00\\") {
		return &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

// derived reports whether the file of that name is derived from a document, so
// that it cannot be an object's.
func isListFile(name string) bool { return strings.HasSuffix(name, "/@v/list") }

func notExist(name string) error {
	return &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}
