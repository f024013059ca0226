package inflate

import (
	"math/bits"
	"slices"
)

const (
	maxCodeBits = 15
	tableBits   = 10 // longer codes are rare, and would make tables slower to build
	tableMask   = 1<<tableBits - 1
)

// symbol is a decoded Huffman code. From the low end, it has 8 bits for the length of the code, 4 for
// the number of extra bits that follow it, 4 for its kind, and 16 for its value. Zero is no symbol.
type symbol uint32

const (
	literal symbol = 1 << (12 + iota)
	number         // a match length, a distance or a code length
	endOfBlock
)

func (s symbol) codeBits() uint  { return uint(s & 63) }
func (s symbol) extraBits() uint { return uint(s >> 8 & 15) }
func (s symbol) value() int      { return int(s >> 16) }

// The alphabets and the fixed codes of RFC 1951, sections 3.2.5 to 3.2.7. Reserved symbols have no kind.
var (
	literalAlphabet    = slices.Concat(symbols(literal, 256, 0, 256), []symbol{endOfBlock}, symbols(number, 28, 3, 4), []symbol{number | 258<<16, 0, 0})
	distanceAlphabet   = append(symbols(number, 30, 1, 2), 0, 0)
	codeLengthAlphabet = symbols(number, 19, 0, 19)
	codeLengthOrder    = [...]uint8{16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15}

	fixedLiteralLengths  = slices.Concat(repeat(8, 144), repeat(9, 112), repeat(7, 24), repeat(8, 8))
	fixedDistanceLengths = repeat(5, 32)
)

func repeat(length uint8, n int) []uint8 { return slices.Repeat([]uint8{length}, n) }

// symbols returns n symbols that cover consecutive values, starting at first. The first two groups
// have no extra bits, and each later group has one more.
func symbols(kind symbol, n int, first symbol, group int) []symbol {
	all := make([]symbol, n)
	for i := range all {
		extra := symbol(max(i/group-1, 0))
		all[i] = kind | extra<<8 | first<<16
		first += 1 << extra
	}
	return all
}

// huffman decodes a canonical Huffman code.
type huffman struct {
	table  [1 << tableBits]symbol // indexed by the next bits of input; zero for longer codes
	sorted [288]symbol            // in the order of their codes
	// These are indexed by code length: the number of codes, the first code, and its index in sorted.
	count, first, offset [maxCodeBits + 1]uint16
}

// init builds the code in which alphabet[i] has lengths[i] bits, and reports whether it is valid.
// Like compress/flate, it accepts an incomplete code only if it is empty or a single code of one bit.
func (h *huffman) init(lengths []uint8, alphabet []symbol) bool {
	clear(h.count[:])
	for _, n := range lengths {
		h.count[n]++
	}
	code, used := 0, uint16(0)
	for n := 1; n <= maxCodeBits; n++ {
		code <<= 1
		h.first[n], h.offset[n] = uint16(code), used
		code, used = code+int(h.count[n]), used+h.count[n]
	}
	if code != 1<<maxCodeBits && used != 0 && (used != 1 || h.count[1] != 1) {
		return false
	}
	next := h.offset
	for i, n := range lengths {
		if n > 0 {
			h.sorted[next[n]] = alphabet[i] | symbol(n)
			next[n]++
		}
	}
	h.table[0] = 0
	for n := 1; n <= tableBits; n++ {
		copy(h.table[1<<(n-1):], h.table[:1<<(n-1)]) // shorter codes ignore the new bit
		for i := range h.count[n] {
			h.table[bits.Reverse16(h.first[n]+i)>>(16-n)] = h.sorted[h.offset[n]+i]
		}
	}
	return true
}

// long decodes a code that is not in the table.
func (h *huffman) long(input uint64) symbol {
	code := bits.Reverse16(uint16(input))
	for n := tableBits + 1; n <= maxCodeBits; n++ {
		if i := code>>(16-n) - h.first[n]; i < h.count[n] {
			return h.sorted[h.offset[n]+i]
		}
	}
	return 0
}
