// Package cacheapi defines the requests, objects and errors that gateways and nodes exchange.
package cacheapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
)

// Limits shared by gateways and nodes.
const (
	// MaxText is the usual size limit in bytes for buffering a non-zip object in memory. The
	// longest version list, that of golang.org/toolchain, is about 400 KiB.
	MaxText = 2 << 20
	// MaxSmallZip is the size limit in bytes for buffering a zip. The median zip is 62 KB.
	MaxSmallZip = 256 << 10
	// MaxStale is the maximum age of a document that a gateway serves from memory after a failure.
	MaxStale = 7 * 24 * time.Hour
)

// Mode limits what a node may do to serve a request.
type Mode uint8

// The modes, from most to least permissive.
const (
	AllowFill    Mode = iota // on a miss, fill through the coordinator or from upstream
	Coordinate               // on a miss, fill as the coordinator, without forwarding to another one
	OnlyIfCached             // on a miss, join a running fill but never start one
	Peek                     // only read from disk
)

// Scope can limit a list, @latest or query to cached versions. Its values match ringmod.v1.Scope.
type Scope uint8

// The scopes. All except AllVersions require the mode OnlyIfCached.
const (
	AllVersions  Scope = iota
	Downloadable       // versions that can be downloaded without a fill
	AnyFile            // like AllVersions, but a list request succeeds if any file of the module is cached, even if the list is empty
)

// Request is a request for one object.
type Request struct {
	Target  target.Target
	Purpose purpose.Purpose
	Mode    Mode
	Scope   Scope
	// Whole makes a node delay its response until the object is complete and verified, so that its
	// size and digest are known and Body can seek. HEAD, range and conditional requests need it.
	Whole bool
	// Unused keeps a hit from delaying the eviction of the object, as for a read that copies or inspects it.
	// A purpose without purpose.CountAsUse has the same effect. It does not pass between members.
	Unused bool
	// OmitZip makes another member send only the header of a zip. The Body is then empty.
	OmitZip bool
	// Hops counts the nodes that have forwarded the request. Nodes forward only if Hops is 0.
	Hops int
	// Refresh is the number of the module's latest refresh order that the caller knows of (see
	// package refresh), or 0. A document that was cached before that order is outdated.
	Refresh uint64
	// Provisional keeps the request from making a private version permanent, whatever its purpose.
	// Unless a client has done so, the response is a provisional copy of the .info or .mod.
	Provisional bool
	// FromRepository makes a node read the object from version control, and neither verify nor store it.
	// Revalidate and VCS are then as in Options.
	FromRepository, Revalidate bool
	VCS                        VCSOptions
	// Private makes a node refuse the request unless it knows that the module is private.
	Private bool

	// Spool makes a gateway read a zip through a spool even for one client, because another will follow.
	Spool bool
	// Confirm makes a gateway only confirm that a node has this content. The Body is then empty.
	Confirm *Content
	// Import makes a node in this process fill the object from these files instead of upstream. It goes with purpose.Import.
	Import *Import
	// Searched is the region in which the calling node has already looked for copies, or "".
	Searched string
}

// IsPrefetch reports whether the request has low priority until a client joins it.
func (r Request) IsPrefetch() bool { return !r.Purpose.May(purpose.KeepPriority) }

// IsHeaderOnly reports whether another member responds to the request without data.
func (r Request) IsHeaderOnly() bool {
	return r.Target.Kind == target.Zip && (r.OmitZip || !r.Purpose.May(purpose.ReceiveZip))
}

// VCSOptions say how to read from a git repository.
type VCSOptions struct {
	// Commit, if set, replaces the commit of a version's tag while a branch or tag reaches it.
	Commit string
	// OnlyCloned fails the request with NotCached if the repository has no clone.
	OnlyCloned bool
	// IsEarly marks an optional check of a document that is still fresh. It never lists refs that could be reused.
	IsEarly bool
}

// Import supplies the files that a client has sent.
type Import struct {
	Open      func(ctx context.Context, t target.Target) (body io.ReadCloser, size int64, err error)
	Check     func(t target.Target, h1 string) error // fails if the client expects another hash; may be nil
	HasProofs bool                                   // Open has checksum database files too
}

// Content identifies the bytes of an object.
type Content struct {
	Size   int64
	SHA256 [32]byte
}

// Source identifies where a response came from.
type Source uint8

// The sources. Their values match ringmod.v1.Source.
const (
	Memory   Source = iota + 1 // the gateway's own memory, or a complete spool
	Disk                       // a node's disk
	Inflight                   // a fill that another request started
	Peer                       // another node in the same region
	Region                     // another region
	Upstream                   // fetched for this request
	Archive                    // read from the archive for this request
	Edge                       // the gateway's own disk; never sent between members
)

var sourceNames = [...]string{
	Memory: "memory", Disk: "disk", Inflight: "inflight", Peer: "peer", Region: "region", Upstream: "upstream", Archive: "archive",
	Edge: "edge",
}

// String returns the name of s in headers, logs and metrics.
func (s Source) String() string {
	if int(s) < len(sourceNames) && s > 0 {
		return sourceNames[s]
	}
	return "unknown"
}

// Object is the response to a Request. The caller must close Body.
type Object struct {
	Size    int64     // in bytes; -1 until the fill has determined it
	SHA256  [32]byte  // digest of the content; zero during a fill
	ModTime time.Time // when the object was stored; zero during a fill

	// H1 is the go.sum hash of a zip or go.mod, and Verified reports whether a checksum database
	// confirmed it. Both are zero during a fill; use the Proof method of Body instead.
	H1       string
	Verified bool

	// Unverified marks an immutable object that bypassed the nodes or, with Stale, a provisional copy. It is
	// kept out of the gateway's memory cache, and clients must not cache it.
	Unverified bool

	// For mutable objects, Age is the time since the upstream response, TTL is the remaining
	// freshness lifetime, and Stale reports whether that lifetime has passed.
	Age   time.Duration
	TTL   time.Duration
	Stale bool

	// Single reports that only one node has the object so far, although --durability is 2.
	Single bool
	// TagMoved reports that the version's tag does not name Request.VCS.Commit.
	TagMoved bool

	Private bool // the module is private, so shared HTTP caches must not store the object
	Source  Source

	// Body is the content. It may also implement:
	//   - io.ReadSeeker, if the object is complete and verified. Body is then positioned at the
	//     start.
	//   - io.WriterTo, to stream the bytes of a fill as they arrive.
	//   - Proof() (h1 string, verified bool), which returns the final H1 and Verified of a fill
	//     once a read has returned io.EOF.
	//
	// If a fill fails, Read returns an *Error, never io.EOF. A caller that is copying Body must
	// then abort its own response instead of ending it normally.
	Body io.ReadCloser
}

// ErrCorrupt is returned when reading a damaged local copy. The bytes read before the error are
// correct, and a new request does not return the same copy.
var ErrCorrupt = errors.New("stored copy is corrupt")

// Errors returned by Object.ReadAll.
var (
	ErrLong   = errors.New("object is too large to buffer in memory")
	ErrLength = errors.New("object length differs from its declared size")
)

// ReadAll reads all of o.Body, with a single allocation if the size is known. It returns ErrLong if
// the object exceeds limit bytes.
func (o *Object) ReadAll(limit int64) ([]byte, error) {
	if o.Size > limit {
		return nil, ErrLong
	}
	if o.Size < 0 {
		body, err := io.ReadAll(io.LimitReader(o.Body, limit+1))
		if err == nil && int64(len(body)) > limit {
			err = ErrLong
		}
		return body, err
	}
	body := make([]byte, o.Size+1) // the extra byte detects a Body that is too long
	for n := 0; n < len(body); {
		read, err := o.Body.Read(body[n:])
		switch n += read; {
		case err == io.EOF && int64(n) == o.Size: // not errors.Is: an error that wraps io.EOF is a failure
			return body[:n:n], nil
		case err == io.EOF:
			return nil, ErrLength
		case err != nil:
			return nil, err
		}
	}
	return nil, ErrLength
}

// ReadAtMost returns obj.ReadAll(limit) and closes the body, unless err is set.
func ReadAtMost(obj *Object, err error, limit int64) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return obj.ReadAll(limit)
}

// Discard closes the body of obj without reading it. It returns err, and does nothing if that is set.
func Discard(obj *Object, err error) error {
	if err == nil {
		_ = obj.Body.Close()
	}
	return err
}

// BytesBody is a seekable body in memory.
type BytesBody struct{ *bytes.Reader }

// NewBytesBody returns a body that reads data.
func NewBytesBody(data []byte) BytesBody { return BytesBody{bytes.NewReader(data)} }

// Close implements io.Closer.
func (BytesBody) Close() error { return nil }

// ReleasingBody is a body that calls Done when it is closed.
type ReleasingBody struct {
	io.ReadCloser

	Done func()
}

// WriteTo implements io.WriterTo.
func (b *ReleasingBody) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, b.ReadCloser) }

// Close closes the underlying body and calls Done.
func (b *ReleasingBody) Close() error {
	defer b.Done()
	return b.ReadCloser.Close()
}

// DiskBacked is implemented by the cache of a gateway that has its own disk.
type DiskBacked interface {
	// Stores reports whether t is on that disk, after waiting for a write of it.
	Stores(ctx context.Context, t target.Target) bool
}

// Verify calls i.Check, unless either is nil.
func (i *Import) Verify(t target.Target, h1 string) error {
	if i == nil || i.Check == nil {
		return nil
	}
	return i.Check(t, h1)
}
