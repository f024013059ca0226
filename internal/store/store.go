// Package store keeps a node's immutable objects and small mutable documents on disk.
//
// It decides what counts toward the disk limit, when eviction starts and which versions go first: by [Class],
// by use, and by whether they are archived. It also detects a full or failing disk, and rebuilds a damaged
// index. Package scrub repairs the files that the store quarantines.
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
//   - Reads return the committed bytes or fail. Disk verifies all data that it reads from an
//     object's file. Open also verifies the whole file, and caches that result for a day unless the
//     inode, size or change time changes. Corrupt files are quarantined.
//   - All methods are safe for concurrent use. An open file stays readable when its object is
//     replaced or removed.
//   - Disk evicts objects to stay within its limit. A full or failing disk still serves reads and
//     refuses writes with ErrReadOnly. Once it is found unreadable or hung, reads fail with
//     ErrDead.
//
// The store does not fetch, retry or consult a checksum database. Callers verify content before
// they commit it; DiskConfig.Inspect verifies files whose index entry was lost.
//
// Features keep their own records in Disk.Tables. Package storetest opens a Disk for tests.
package store

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// File is an open object. Reading a Disk's file fails if the content is corrupt. Only ReadAt and
// Close may be called concurrently with other methods.
type File interface {
	io.Reader
	io.ReaderAt
	io.Seeker
	io.Closer
}

type progressKey struct{}

// WithProgress returns a context in which Open calls notify repeatedly while it verifies an object
// or waits for a commit, so that callers can distinguish a slow Open from a hung disk. Disk.Unchecked
// does the same while it scans the index.
func WithProgress(ctx context.Context, notify func()) context.Context {
	return context.WithValue(ctx, progressKey{}, notify)
}

// Progress returns the callback set by WithProgress, or a no-op function.
func Progress(ctx context.Context) (notify func()) {
	if notify, ok := ctx.Value(progressKey{}).(func()); ok {
		return notify
	}
	return func() {}
}

// Proof records how an object's content was verified before its commit.
type Proof struct {
	H1       string // "h1:" dirhash of a zip or go.mod; empty for other objects
	Verified bool   // confirmed by a checksum database
}

// Entry describes an object.
type Entry struct {
	Name   string
	Size   int64 // in bytes
	SHA256 [32]byte
	Proof
	Stored time.Time // when it was committed or reindexed, by the local clock; see also Disk.Backdate
}

// Object is an open object. File is positioned at the start, and the caller must close it.
type Object struct {
	Entry
	File File
}

// Store stores immutable objects by name.
type Store interface {
	// Open opens the named object. It returns fs.ErrNotExist if the object is missing, or a
	// *CorruptError, which also matches fs.ErrNotExist, if it was corrupt. After any other error,
	// the object may or may not exist.
	Open(ctx context.Context, name string) (*Object, error)
	// Use delays the eviction of an object that has been read for a client. Reading alone does not.
	Use(name string)
	// Stat returns an object's entry without verifying its content. It returns fs.ErrNotExist for a
	// missing object, and also for an unindexed file that Open would verify and index.
	Stat(name string) (Entry, error)
	// Create starts writing an object, which becomes visible on Commit. Several writes may be
	// pending for one name; the last Commit wins.
	Create(name string) (Pending, error)
	// Remove removes an object. It is not an error if the object is missing.
	Remove(name string) error
	// Walk visits the entries whose names start with prefix, in byte order, until visit returns
	// false. No lock is held while visit runs, so it may use the store. Concurrent changes may or
	// may not be seen. The walk is incomplete while a Disk rebuilds its index.
	Walk(ctx context.Context, prefix string, visit func(Entry) bool) error
	// Tables returns the tables in the store's index.
	Tables() table.DB
}

// Pending is an object being written. It has one writer and any number of concurrent readers.
//
// The writer must finish with Commit or Abort. After that, Write, Reserve and Commit return
// fs.ErrClosed. If a Write fails, Commit returns the same error. A type that wraps a Pending needs
// an Unwrap method; see Survive.
type Pending interface {
	io.Writer
	// Reserve reserves space for an object of the given size. Without it, space is reserved as data
	// is written. If it fails with ErrFull, so do Write and Commit.
	Reserve(size int64) error
	// Open returns a reader of the data written so far. The reader returns io.EOF at the current
	// end and can continue after further writes; callers must track separately how much of the data
	// is valid. Open may be called from any goroutine. It works after Commit until the object is
	// replaced or removed, and then returns fs.ErrNotExist. It fails after Abort.
	Open() (File, error)
	// Commit makes the object visible and durable, replacing any object of the same name. After an
	// error, the pending object is discarded, and the previous object may be lost too.
	Commit(p Proof) (Entry, error)
	// Abort discards the object. It does nothing after Commit or another Abort.
	Abort()
}

// Document is a small mutable response, such as a version list, @latest, a version query or a
// checksum database tree head, with the time and source of its fetch.
type Document struct {
	Body         []byte
	Fetched      time.Time // by the local clock; use only to compute an age
	ETag         string    // upstream's cache validator
	LastModified string    // upstream's cache validator
	Source       string    // where it was fetched from
}

// Documents stores documents, in a namespace separate from objects. Disk and Mem implement it.
type Documents interface {
	// Document returns the named document, or fs.ErrNotExist. The caller owns its Body.
	Document(name string) (Document, error)
	// PutDocument stores d durably, replacing any document of the same name.
	PutDocument(name string, d Document) error
}

// CorruptError reports that an object was corrupt and has been taken out of the store. It matches
// fs.ErrNotExist, because the object must be fetched again.
type CorruptError struct {
	Name string
	Err  error // why verification failed
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("corrupt copy of %s quarantined: %v", e.Name, e.Err)
}

// Unwrap returns the verification error.
func (e *CorruptError) Unwrap() error { return e.Err }

// Is reports whether err is fs.ErrNotExist, so that a corrupt object counts as missing.
func (e *CorruptError) Is(err error) bool { return err == fs.ErrNotExist }

// maxName limits the length of a name in bytes. It is well below bbolt's key size limit.
const maxName = 4096

func checkName(op, name string) error {
	if !fs.ValidPath(name) || name == "." || len(name) > maxName || strings.ContainsAny(name, "\x00\\") {
		return &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

// isListFile reports whether name is a version list, whose file is written from a document.
func isListFile(name string) bool { return strings.HasSuffix(name, "/@v/list") }

func notExist(name string) error {
	return &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}
