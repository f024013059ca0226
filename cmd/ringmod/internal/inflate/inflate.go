// Package inflate decompresses DEFLATE streams (RFC 1951) faster than compress/flate.
//
// It accepts the same streams as compress/flate. It is faster because it reads ahead, which a zip
// permits, and can therefore load input and copy matches several bytes at a time.
package inflate

import (
	"encoding/binary"
	"errors"
	"io"
)

const (
	inputSize  = 64 << 10
	word       = 8 // bytes that are loaded at a time
	windowSize = 32 << 10
	outputSize = windowSize + 128<<10
	maxMatch   = 258
	chunk      = 16 // bytes of a match that are copied at a time
)

// ErrCorrupt means that the input is not a DEFLATE stream.
var ErrCorrupt = errors.New("corrupt compressed data")

// Reader decompresses one stream at a time. It is large, so reuse it. Call Reset before Read.
type Reader struct {
	state

	literals, distances huffman
	in                  [inputSize + 2*word]byte
	out                 [outputSize + maxMatch + chunk]byte
}

type state struct {
	src io.Reader
	err error // io.EOF after the last block

	inPos, inEnd int  // in[inPos:inEnd] has not been loaded into bits
	drained      bool // src has ended, and inPos may pass inEnd
	bits         uint64
	nbits        uint // the higher bits repeat the input at inPos, or are zero

	outPos, outEnd int // out[outPos:outEnd] has not been read

	final  bool // the current block is the last one
	coded  bool // the rest of a Huffman block follows
	stored int  // bytes that remain of a stored block
}

// Reset starts a new stream. The Reader may read src beyond the end of the stream.
func (r *Reader) Reset(src io.Reader) { r.state = state{src: src} }

func (r *Reader) Read(p []byte) (int, error) {
	if r.outPos == r.outEnd && r.err == nil {
		r.decode()
	}
	n := copy(p, r.out[r.outPos:r.outEnd])
	if r.outPos += n; r.outPos < r.outEnd {
		return n, nil
	}
	return n, r.err
}

// decode fills the output buffer, or sets err.
func (r *Reader) decode() {
	r.outEnd = copy(r.out[:], r.out[max(r.outEnd-windowSize, 0):r.outEnd])
	r.outPos = r.outEnd
	for r.outEnd < outputSize && r.fill() {
		switch {
		case r.coded:
			r.decodeSymbols()
		case r.stored > 0:
			r.copyStored()
		case r.final:
			r.err = io.EOF
		default:
			r.readBlockHeader()
		}
	}
	if r.fill(); r.err != nil && r.err != io.EOF { //nolint:errorlint // set above
		r.outEnd = r.outPos // it may have been decoded from bytes beyond the input
	}
}

func (r *Reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// fill reports whether a word can be loaded at inPos, and otherwise sets err. At the end of the
// input, the word includes stale bytes, and the next call fails if any of them were consumed.
func (r *Reader) fill() bool {
	if !r.drained && r.inPos+word > r.inEnd && r.err == nil {
		keep := max(r.inPos-word, 0) // readBlockHeader may unload a word
		r.inPos, r.inEnd = r.inPos-keep, copy(r.in[:], r.in[keep:r.inEnd])
		n, err := io.ReadFull(r.src, r.in[r.inEnd:inputSize])
		r.inEnd, r.drained = r.inEnd+n, err != nil
		if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			r.err = err
		}
	}
	if r.inPos-int(r.nbits/8) > r.inEnd {
		r.fail(io.ErrUnexpectedEOF)
	}
	return r.err == nil
}

// peek returns at least 16 bits of input, unless it sets err.
func (r *Reader) peek() uint64 {
	if r.nbits < 16 && r.fill() {
		r.bits |= binary.LittleEndian.Uint64(r.in[r.inPos:]) << r.nbits
		r.inPos, r.nbits = r.inPos+int(63-r.nbits)/8, r.nbits|56
	}
	return r.bits
}

// take consumes up to 16 bits.
func (r *Reader) take(n uint) int {
	value := int(r.peek() & (1<<n - 1))
	r.bits, r.nbits = r.bits>>n, r.nbits-min(n, r.nbits)
	return value
}

func (r *Reader) readBlockHeader() {
	r.final = r.take(1) == 1
	valid := false
	switch r.take(2) {
	case 0:
		r.take(r.nbits % 8)
		r.stored = r.take(16)
		valid = r.take(16) == r.stored^0xffff
		r.inPos, r.bits, r.nbits = r.inPos-int(r.nbits/8), 0, 0
	case 1:
		r.coded = true
		valid = r.literals.init(fixedLiteralLengths, literalAlphabet) && r.distances.init(fixedDistanceLengths, distanceAlphabet)
	case 2:
		r.coded = true
		valid = r.readCodes()
	}
	if !valid {
		r.fail(ErrCorrupt)
	}
}

// readCodes reads the Huffman codes of a dynamic block, and reports whether they are valid.
func (r *Reader) readCodes() bool {
	const maxLiterals, maxDistances = 286, 30
	literals, distances, codeLengths := 257+r.take(5), 1+r.take(5), 4+r.take(4)
	var lengths [maxLiterals + maxDistances]uint8
	for _, i := range codeLengthOrder[:codeLengths] {
		lengths[i] = uint8(r.take(3))
	}
	code := &r.distances // unused until the lengths have been read
	if literals > maxLiterals || distances > maxDistances || !code.init(lengths[:len(codeLengthOrder)], codeLengthAlphabet) {
		return false
	}
	for i, total := 0, literals+distances; i < total; {
		s := code.table[r.peek()&tableMask]
		r.take(s.codeBits())
		length, times := uint8(0), 1
		switch value := s.value(); {
		case s == 0, value == 16 && i == 0:
			return false
		case value == 16:
			length, times = lengths[i-1], 3+r.take(2)
		case value == 17:
			times = 3 + r.take(3)
		case value == 18:
			times = 11 + r.take(7)
		default:
			length = uint8(value)
		}
		if i+times > total {
			return false
		}
		for range times {
			lengths[i] = length
			i++
		}
	}
	return r.literals.init(lengths[:literals], literalAlphabet) && r.distances.init(lengths[literals:][:distances], distanceAlphabet)
}

func (r *Reader) copyStored() {
	n := copy(r.out[r.outEnd:min(r.outEnd+r.stored, outputSize)], r.in[r.inPos:r.inEnd])
	if n == 0 {
		r.fail(io.ErrUnexpectedEOF)
	}
	r.inPos, r.outEnd, r.stored = r.inPos+n, r.outEnd+n, r.stored-n
}

// decodeSymbols decodes a Huffman block until it ends, the output is full or the input runs low.
// It keeps the state in local variables, so that the compiler can keep it in registers.
func (r *Reader) decodeSymbols() {
	bits, nbits, in, out := r.bits, r.nbits, r.inPos, r.outEnd
	lastWord := r.inEnd - word
	if r.drained {
		lastWord = r.inEnd + word
	}
	for in <= lastWord && out < outputSize {
		// This leaves at least 56 bits. A match takes at most 48.
		bits |= binary.LittleEndian.Uint64(r.in[in:in+word]) << (nbits & 63)
		in, nbits = in+int((63-nbits)/8), nbits|56

		s := r.literals.table[bits&tableMask]
		if s == 0 {
			s = r.literals.long(bits)
		}
		bits, nbits = bits>>s.codeBits(), nbits-s.codeBits()
		if s&literal != 0 {
			r.out[out] = byte(s.value())
			out++
			if s = r.literals.table[bits&tableMask]; s&literal != 0 {
				bits, nbits = bits>>s.codeBits(), nbits-s.codeBits()
				r.out[out] = byte(s.value())
				out++
			}
			continue
		}
		if s&number == 0 {
			if r.coded = false; s&endOfBlock == 0 {
				r.fail(ErrCorrupt)
			}
			break
		}
		end := out + s.value() + int(bits&(1<<s.extraBits()-1))
		bits, nbits = bits>>s.extraBits(), nbits-s.extraBits()

		if s = r.distances.table[bits&tableMask]; s == 0 {
			s = r.distances.long(bits)
		}
		bits, nbits = bits>>s.codeBits(), nbits-s.codeBits()
		from := out - s.value() - int(bits&(1<<s.extraBits()-1))
		bits, nbits = bits>>s.extraBits(), nbits-s.extraBits()
		if s&number == 0 || from < 0 {
			r.fail(ErrCorrupt)
			break
		}

		if out-from < chunk {
			for out < end { // the match overlaps its source, which doubles in each round
				out += copy(r.out[out:end], r.out[from:out])
			}
		}
		for ; out < end; out, from = out+chunk, from+chunk {
			*(*[chunk]byte)(r.out[out : out+chunk]) = [chunk]byte(r.out[from : from+chunk])
		}
		out = end
	}
	r.bits, r.nbits, r.inPos, r.outEnd = bits, nbits, in, out
}
