package wire

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto" // Codec uses this package for all messages except chunks
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Codec wraps gRPC's protobuf codec to avoid copying chunk data. Servers that call SendChunk must
// install it; Get selects it automatically.
type Codec struct{}

var _ encoding.CodecV2 = Codec{}

// Name returns the name of the protobuf codec, because the wire format is the same.
func (Codec) Name() string { return protocodec.Name }

// Marshal implements encoding.CodecV2. It does not copy chunk data.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	if c, ok := v.(outChunk); ok {
		return mem.BufferSlice{mem.SliceBuffer(c.head()), c.data}, nil
	}
	return encoding.GetCodecV2(protocodec.Name).Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, ok := v.(*message); ok {
		return m.unmarshal(data)
	}
	return encoding.GetCodecV2(protocodec.Name).Unmarshal(data, v)
}

// Field numbers of cache.proto.
const (
	fieldChunk  protowire.Number = 3 // GetResponse.chunk
	fieldOffset protowire.Number = 1 // Chunk.offset
	fieldData   protowire.Number = 2 // Chunk.data
	fieldCRC    protowire.Number = 3 // Chunk.crc32c
)

// outChunk is an outgoing GetResponse that contains a chunk. It owns its data buffer.
type outChunk struct {
	offset uint64
	crc    uint32
	data   mem.Buffer
}

// head returns the encoded bytes that precede c.data, which is sent last to avoid copying it.
func (c outChunk) head() []byte {
	n := c.data.Len()
	size := 1 + protowire.SizeVarint(c.offset) + 1 + 4 + 1 + protowire.SizeBytes(n)
	b := make([]byte, 0, maxHead)
	b = protowire.AppendTag(b, fieldChunk, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = protowire.AppendTag(b, fieldOffset, protowire.VarintType)
	b = protowire.AppendVarint(b, c.offset)
	b = protowire.AppendTag(b, fieldCRC, protowire.Fixed32Type)
	b = protowire.AppendFixed32(b, c.crc)
	b = protowire.AppendTag(b, fieldData, protowire.BytesType)
	return protowire.AppendVarint(b, uint64(n))
}

// maxHead bounds the size of outChunk.head: 4 tags, 2 lengths below 2^28, the offset and the CRC.
const maxHead = 4 + 2*4 + binary.MaxVarintLen64 + 4

// inChunk is an incoming chunk. The receiver must free its data buffers.
type inChunk struct {
	offset uint64
	crc    *uint32 // nil if not sent
	data   mem.BufferSlice
}

// message is an incoming GetResponse. At most one field is set; an ordinary heartbeat has none.
type message struct {
	header  *ringmodv1.Header
	trailer *ringmodv1.Trailer
	chunk   *inChunk
	queued  bool // a heartbeat of a request that is queued

	throttledBy string // may accompany any heartbeat
}

// unmarshal decodes a message. It avoids copying the data of a chunk that was sent as an outChunk.
func (m *message) unmarshal(data mem.BufferSlice) error {
	*m = message{}
	var head [maxHead]byte
	n := data.CopyTo(head[:])
	if chunk, start, ok := readHead(head[:n], data.Len()); ok {
		chunk.data = tail(data, start)
		m.chunk = &chunk
		return nil
	}
	var resp ringmodv1.GetResponse
	if err := (Codec{}).Unmarshal(data, &resp); err != nil {
		return err
	}
	switch part := resp.GetPart().(type) {
	case *ringmodv1.GetResponse_Header:
		m.header = part.Header
	case *ringmodv1.GetResponse_Progress:
		m.queued = part.Progress.GetPhase() == ringmodv1.FillPhase_FILL_PHASE_QUEUED
		m.throttledBy = Line(part.Progress.GetThrottledBy())
	case *ringmodv1.GetResponse_Trailer:
		m.trailer = part.Trailer
	case *ringmodv1.GetResponse_Chunk:
		c := part.Chunk
		m.chunk = &inChunk{offset: c.GetOffset(), crc: c.Crc32C, data: mem.BufferSlice{mem.SliceBuffer(c.GetData())}}
	}
	return nil
}

// readHead parses b, the start of a message that is total bytes long, and returns the position of
// the chunk data in the message. ok is false unless the message is a chunk with its data last.
func readHead(b []byte, total int) (c inChunk, start int, ok bool) {
	num, typ, n := protowire.ConsumeTag(b)
	if n < 0 || num != fieldChunk || typ != protowire.BytesType {
		return c, 0, false
	}
	pos := n
	size, n := protowire.ConsumeVarint(b[pos:])
	if pos += max(n, 0); n < 0 || size != uint64(total-pos) {
		return c, 0, false
	}
	for {
		num, typ, n := protowire.ConsumeTag(b[pos:])
		if n < 0 {
			return c, 0, false
		}
		pos += n
		switch {
		case num == fieldOffset && typ == protowire.VarintType:
			c.offset, n = protowire.ConsumeVarint(b[pos:])
		case num == fieldCRC && typ == protowire.Fixed32Type:
			var crc uint32
			crc, n = protowire.ConsumeFixed32(b[pos:])
			c.crc = &crc
		case num == fieldData && typ == protowire.BytesType:
			size, n := protowire.ConsumeVarint(b[pos:])
			pos += max(n, 0)
			return c, pos, n >= 0 && size == uint64(total-pos)
		default:
			return c, 0, false
		}
		if n < 0 {
			return c, 0, false
		}
		pos += n
	}
}

// tail returns data from offset start onward. The result holds its own buffer references.
func tail(data mem.BufferSlice, start int) mem.BufferSlice {
	out := make(mem.BufferSlice, 0, len(data))
	for _, b := range data {
		n := b.Len()
		switch {
		case start >= n:
			start -= n
		default:
			out = append(out, b.Slice(start, n))
			start = 0
		}
	}
	return out
}

func crcOf(crc uint32, data []byte) uint32 {
	return crc32.Update(crc, crc32.MakeTable(crc32.Castagnoli), data)
}

// SendChunk sends buf, of 1 to ChunkSize bytes, as the chunk at offset. It takes ownership of buf
// and recycles it through pool. The server must use ServerOptions.
func SendChunk(stream grpc.ServerStream, pool *Pool, offset uint64, buf *[]byte) error {
	if len(*buf) == 0 || len(*buf) > ChunkSize {
		return fmt.Errorf("invalid chunk size %d", len(*buf))
	}
	return stream.SendMsg(outChunk{offset: offset, crc: crcOf(0, *buf), data: chunkBuffer(pool, buf)})
}

// chunkBuffer wraps buf for sending. If buf is at most a quarter full, its data is copied to a
// smaller buffer, to save memory in the send queue.
func chunkBuffer(pool *Pool, buf *[]byte) mem.Buffer {
	if len(*buf) > cap(*buf)/4 {
		return mem.NewBuffer(buf, pool)
	}
	defer pool.Put(buf)
	return mem.Copy(*buf, pool)
}
