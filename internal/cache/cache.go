// Package cache defines the requests, objects and errors that gateways and nodes exchange.
package cache

import (
	"errors"
	"io"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

// Limits that gateways, clusters and nodes share.
const (
	// MaxText is the largest object but a zip that is held in memory; the longest list,
	// that of golang.org/toolchain, has some 400 KiB.
	MaxText = 2 << 20
	// MaxSmallZip is the same for zips; the median zip has 62 KB.
	MaxSmallZip = 256 << 10
	// MaxStale is how old a list, @latest or query may get while its source is in trouble.
	MaxStale = 7 * 24 * time.Hour
)

// Mode says how far the holder may go to answer.
type Mode uint8

// The modes, from the most to the least that the holder may do.
const (
	AllowFill    Mode = iota // on a miss fill, by way of the home coordinator or from upstream
	Coordinate               // on a miss fill from upstream itself, never by way of another node
	OnlyIfCached             // join a fill that is already running, never start one
	Peek                     // read the disk only
)

// Scope restricts a list, @latest or query to cached versions. The values are those of ringmod.v1.Scope.
type Scope uint8

// The scopes. Any but the first requires the mode OnlyIfCached.
const (
	AllVersions  Scope = iota
	Downloadable       // versions that can be downloaded without a fill
	AnyFile            // a list succeeds, possibly empty, if any file of the module is cached
)

// Request asks for one object.
type Request struct {
	Target target.Target
	Mode   Mode
	Scope  Scope
	// Whole asks the holder to answer only when the object is complete and
	// verified, so that size and digest are known and Body can seek. HEAD,
	// ranges and conditional requests need it.
	Whole bool
	// Hops is how many nodes have passed the request on. A node passes on only
	// what none has.
	Hops int
	// Refresh is the number of the latest order to refresh the module that the caller
	// knows (package refresh); 0: none. No answer is from before it.
	Refresh uint64
	// Ahead says that no client waits for the object yet. The holder fetches it after all
	// that one waits for, from module proxies alone, or fails at once. Body of a zip
	// yields nothing then.
	Ahead bool
}

// Source says where an answer came from.
type Source uint8

// The sources, nearest first.
const (
	Memory   Source = iota + 1 // the gateway's own memory
	Disk                       // a node's disk
	Inflight                   // a fill that another request had started
	Peer                       // another node of the region
	Region                     // another region
	Upstream                   // fetched for this request
	Archive                    // read from the archive for this request
)

var sourceNames = [...]string{Memory: "memory", Disk: "disk", Inflight: "inflight", Peer: "peer", Region: "region", Upstream: "upstream", Archive: "archive"}

// String returns the word for s in headers, logs and metrics.
func (s Source) String() string {
	if int(s) < len(sourceNames) && s > 0 {
		return sourceNames[s]
	}
	return "unknown"
}

// Object is the answer to a Request. The caller closes Body.
type Object struct {
	Size    int64     // bytes; -1 while a fill has not learnt it
	SHA256  [32]byte  // of the bytes; zero while the object is being filled
	ModTime time.Time // when the object was stored; zero while it is being filled

	// H1 is the module hash of a zip or go.mod as in go.sum, and Verified that a
	// checksum database has confirmed it. Both are empty while the object is being
	// filled, see Proof below.
	H1       string
	Verified bool

	// Unverified says that an immutable object came past all nodes, which would have
	// verified it: neither the gateway nor any client may keep it.
	Unverified bool

	// For what is mutable: how long ago upstream said so, how long from now it
	// counts as fresh, and whether it is served beyond that.
	Age   time.Duration
	TTL   time.Duration
	Stale bool

	// Single says that a second node was to have the object before it counts as stored
	// (--durability 2), and that none has taken it yet.
	Single bool

	Private bool // matches the private patterns: shared caches must not keep it
	Source  Source

	// Body yields the bytes. It may have more abilities, found by assertion:
	//   - an io.ReadSeeker: the object is complete and
	//     verified and Body stands at its start;
	//   - io.WriterTo: a fill that hands its bytes on as they come;
	//   - Proof() (h1 string, verified bool): H1 and Verified as the end of a fill
	//     has shown them, once a read has met io.EOF.
	// A read from a fill that fails returns an *Error, never io.EOF: a caller that
	// copies Body must abort its own answer, not end it.
	Body io.ReadCloser
}

// ErrCorrupt is returned by a read from a local copy that is damaged. The bytes read before it are
// correct, and a new request does not return the same copy.
var ErrCorrupt = errors.New("stored copy is corrupt")

// What is wrong with a Body that ReadAll cannot return.
var (
	ErrLong   = errors.New("object is too large to buffer in memory")
	ErrLength = errors.New("object length differs from its declared size")
)

// ReadAll returns all of o's Body, in one allocation where the size is known. It fails with
// ErrLong beyond limit bytes.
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
	body := make([]byte, o.Size+1) // one more, so that a Body that is too long shows
	for n := 0; n < len(body); {
		read, err := o.Body.Read(body[n:])
		switch n += read; {
		case err == io.EOF && int64(n) == o.Size: // an error that wraps io.EOF is a failure
			return body[:n:n], nil
		case err == io.EOF:
			return nil, ErrLength
		case err != nil:
			return nil, err
		}
	}
	return nil, ErrLength
}
