// Package wire implements the CacheService.Get protocol between members: the stream codec, gRPC
// options, error mapping and the client side of a stream.
//
// It guarantees the following:
//
//   - Messages are standard ringmod.v1 protobuf, compatible with any gRPC client or server.
//     The codec only avoids copying chunk data.
//   - A body returned by Get reaches io.EOF only if the stream ended normally and the order,
//     CRC-32C, size and SHA-256 of the data are correct. If the size is known, the last bytes
//     are withheld until then.
//   - An object is missing only if the node says so explicitly. Any other failure is a
//     *PeerError, after which the caller should try the next rank.
//   - A stream buffers at most one chunk beyond gRPC's flow-control windows.
//
// The package does not retry, select nodes, manage connections or read from disk.
package wire

import "time"

// Sizes of the protocol, in bytes.
const (
	ChunkSize = 256 << 10 // of a chunk, at most (cache.proto)
	MaxInline = 64 << 10  // of an object inside the header, at most (cache.proto)

	MaxStatTargets = 256 // of a StatRequest (cache.proto)
	MaxHops        = 2   // of a GetRequest (cache.proto)
	MaxRequestID   = 64  // bytes (cache.proto)

	maxH1 = 64 // of a module hash: "h1:" and base64 of 32 bytes have 47
)

// Times of the protocol.
const (
	Heartbeat = time.Second     // between messages of a node that has nothing to send
	Silence   = 3 * time.Second // without any message: the node is dead
)
