package recordlog

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// The file is an append-only log with one statement per line, so corruption loses only the lines
// that it affects. Each line ends with the CRC-32 of its text. Times are Unix nanoseconds.
//
//	tree KEY SIZE TIME CRC
//	zip MODULE VERSION H1 TIME CRC
//	used CRC
//
// A "zip" line is a Sighting of any file. Its VERSION is that of content.Key.EncodeVersion.
const (
	treeLine = "tree"
	zipLine  = "zip"
	usedLine = "used"
)

func (o observation) appendText(b []byte) []byte {
	b = append(append(append(b, treeLine+" "...), o.key...), ' ')
	b = append(strconv.AppendInt(b, o.size, 10), ' ')
	return strconv.AppendInt(b, int64(o.time), 10)
}

func (s Sighting) appendText(b []byte) []byte {
	for _, field := range []string{zipLine, s.Key.Module.Path, s.Key.EncodeVersion(), s.H1} {
		b = append(append(b, field...), ' ')
	}
	return strconv.AppendInt(b, int64(s.Time), 10)
}

func appendLine(b, text []byte) []byte {
	return fmt.Appendf(b, "%s %08x\n", text, crc32.ChecksumIEEE(text))
}

func encode(e evidence, used bool) []byte {
	var b, text []byte
	if used {
		b = appendLine(b, []byte(usedLine))
	}
	for _, o := range e.trees {
		text = o.appendText(text[:0])
		b = appendLine(b, text)
	}
	for _, s := range e.sightings {
		text = s.appendText(text[:0])
		b = appendLine(b, text)
	}
	return b
}

// decode returns the statements of a file, and the number of corrupt lines.
func decode(data []byte) (e evidence, used bool, corrupt int) {
	var want []byte
	for line := range bytes.Lines(data) {
		text := line[:max(0, bytes.LastIndexByte(line, ' '))]
		if want = appendLine(want[:0], text); !bytes.Equal(line, want) {
			corrupt++
			continue
		}
		switch f := strings.Split(string(text), " "); {
		case f[0] == usedLine:
			used = true
		case f[0] == treeLine && len(f) == 4 && positive(f[2]) > 0 && positive(f[3]) > 0:
			e.trees = append(e.trees, observation{point{positive(f[2]), Instant(positive(f[3]))}, f[1]})
		case f[0] == zipLine && len(f) == 5 && positive(f[4]) > 0:
			e.sightings = append(e.sightings, Sighting{content.DecodeKey(f[1], f[2]), f[3], Instant(positive(f[4]))})
		default:
			corrupt++
		}
	}
	return e, used, corrupt
}

// positive returns the value of a decimal number, or 0 if it is invalid.
func positive(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// chunkSize is how much of the file is read together: about maxStatements lines.
const chunkSize = 256 << 10

// readChunk returns the lines that start within chunkSize bytes from an offset, and the offset of the
// next line. The last one is incomplete if the file ends with it, or if it is too long to be valid.
func readChunk(file io.ReaderAt, offset int64) (lines []byte, next int64, err error) {
	const maxLine = 4 * maxName
	start := max(0, offset-1)
	data := make([]byte, chunkSize+maxLine)
	n, err := file.ReadAt(data, start)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	afterNewline := func(from int) int {
		if i := bytes.IndexByte(data[min(from, n):n], '\n'); i >= 0 {
			return from + i + 1
		}
		return n
	}
	from, to := 0, afterNewline(int(offset-start)+chunkSize-1)
	if offset > 0 {
		from = afterNewline(0)
	}
	return data[from:to], start + int64(to), nil
}

func appendToFile(name string, data []byte) error {
	file, err := sysfile.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Sync(), file.Close())
}
