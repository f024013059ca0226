// Package wire implements the CacheService.Get protocol between members: the stream codec, gRPC
// options, error mapping and the client side of a stream. It guarantees:
//
//   - Messages are standard ringmod.v1 protobuf, compatible with any gRPC client or server.
//   - A body reaches io.EOF only if the stream ended normally and the order, CRC-32C, size and
//     SHA-256 (but see Options.CRCOnly) are correct. If the size is known, the last bytes are
//     withheld until then.
//   - An object is missing only if the node reports that explicitly. A failure of the node or the
//     connection is a *PeerError, after which the caller should try the next rank.
//   - A stream buffers at most one chunk beyond gRPC's flow-control windows.
//
// The package does not retry, select nodes, manage connections or read from disk.
package wire

import "time"

// Protocol limits.
const (
	ChunkSize = 256 << 10 // maximum bytes in a chunk (cache.proto)
	MaxInline = 64 << 10  // maximum bytes of an object sent in the header (cache.proto)

	MaxStatTargets = 256 // maximum targets in a StatRequest (cache.proto)
	MaxHops        = 2   // maximum times that a GetRequest may be forwarded (cache.proto)
	MaxRequestID   = 64  // maximum bytes in a request ID (cache.proto)

	maxH1 = 64 // maximum bytes in a module hash; a valid one has 47
)

// Protocol timing.
const (
	Heartbeat = time.Second     // interval between messages while a node has no data to send
	Silence   = 3 * time.Second // default time without any message after which a call fails
)
