package inflate

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

func compress(data []byte, level int) []byte {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, level)
	_, _ = w.Write(data[:len(data)/3])
	_ = w.Flush() // adds an empty stored block
	_, _ = w.Write(data[len(data)/3:])
	_ = w.Close()
	return b.Bytes()
}

// sample returns data with incompressible parts, rare bytes that get long codes, and matches of all
// lengths and distances.
func sample(random *rand.Rand, size int) []byte {
	data := []byte{0}
	for len(data) < size {
		n, distance := random.IntN(1<<random.IntN(10)), 1+random.IntN(min(len(data), 1<<random.IntN(16)))
		kind := random.IntN(3)
		for range n {
			data = append(data, [...]byte{data[len(data)-distance], byte(random.ExpFloat64() * 4), byte(random.ExpFloat64() * 20)}[kind])
		}
		if size > outputSize && random.IntN(3000) == 0 {
			for range inputSize * 2 {
				data = append(data, byte(random.Uint32()))
			}
		}
	}
	return data[:size]
}

func wantLikeFlate(t *testing.T, r *Reader, stream []byte) {
	t.Helper()
	want, wantErr := io.ReadAll(flate.NewReader(bytes.NewReader(stream)))
	r.Reset(iotest.HalfReader(bytes.NewReader(stream)))
	got, err := io.ReadAll(r)
	if (err == nil) != (wantErr == nil) || !bytes.HasPrefix(want, got) || err == nil && len(got) != len(want) {
		t.Fatalf("got %d bytes and %v, want %d bytes and %v, from %.200x", len(got), err, len(want), wantErr, stream)
	}
}

func TestIntactDamagedAndTruncatedStreamsGiveTheResultOfCompressFlate(t *testing.T) {
	t.Parallel()
	for _, level := range []int{flate.HuffmanOnly, flate.NoCompression, flate.BestSpeed, flate.DefaultCompression} {
		t.Run(fmt.Sprint(level), func(t *testing.T) {
			t.Parallel()
			r, random := new(Reader), rand.New(rand.NewPCG(1, 2))
			for size, rounds := range map[int]int{0: 20, 40: 300, 2000: 1000, inputSize: 5, outputSize: 2, 1 << 20: 1} {
				stream := compress(sample(rand.New(rand.NewPCG(3, 4)), size), level)
				wantLikeFlate(t, r, stream)
				wantLikeFlate(t, r, stream[:len(stream)-1])
				for range rounds {
					damaged := bytes.Clone(stream)
					damaged[random.IntN(min(len(stream), 1<<random.IntN(20)))] ^= 1 << random.IntN(8)
					wantLikeFlate(t, r, damaged)
					wantLikeFlate(t, r, stream[:random.IntN(len(stream))])
				}
			}
		})
	}
}

func TestErrorOfTheSourceIsReturned(t *testing.T) {
	t.Parallel()
	r, failure := new(Reader), errors.New("disk error")
	r.Reset(io.MultiReader(bytes.NewReader(compress([]byte("text"), 1)[:3]), iotest.ErrReader(failure)))
	if _, err := io.ReadAll(r); !errors.Is(err, failure) {
		t.Errorf("got %v", err)
	}
}

func FuzzReaderGivesTheResultOfCompressFlate(f *testing.F) {
	for _, size := range []int{0, 30, 600} {
		f.Add(compress(sample(rand.New(rand.NewPCG(1, 2)), size), flate.DefaultCompression))
	}
	f.Add([]byte{0x4b, 0x4c, 0x84, 0x01, 0x00}) // a block with the fixed codes
	r := new(Reader)
	f.Fuzz(func(t *testing.T, stream []byte) { wantLikeFlate(t, r, stream) })
}
