package age

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// The file is an append-only log with one statement per line, so corruption loses only the lines
// that it affects. Each line ends with the CRC-32 of its text. Times are Unix nanoseconds.
//
//	tree KEY SIZE TIME CRC
//	zip MODULE VERSION H1 TIME CRC
//	used CRC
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

func (s sighting) appendText(b []byte) []byte {
	for _, field := range []string{zipLine, s.Path, s.Version.Version, s.h1} {
		b = append(append(b, field...), ' ')
	}
	return strconv.AppendInt(b, int64(s.time), 10)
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
			e.trees = append(e.trees, observation{point{positive(f[2]), instant(positive(f[3]))}, f[1]})
		case f[0] == zipLine && len(f) == 5 && positive(f[4]) > 0:
			e.sightings = append(e.sightings, sighting{content{module.Version{Path: f[1], Version: f[2]}, f[3]}, instant(positive(f[4]))})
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

// logFile is the state of the file. Only one goroutine uses it.
type logFile struct {
	name  string
	lines int
	used  bool
	// intact is set if the file has everything but the unsaved statements, and no corrupt lines.
	intact bool
	failed bool // the last write failed
	// unread is set if the file exists but could not be read, so it must not be replaced.
	unread bool
}

func (f *logFile) append(data []byte) error {
	file, err := os.OpenFile(f.name, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Sync(), file.Close())
}

// save writes the unsaved statements. After an error they are only in memory until the next call.
func (k *Keeper) save() {
	f := &k.file
	k.mu.Lock()
	e, used := k.unsaved, k.used
	k.unsaved = evidence{}
	rewrite := !f.unread && (!f.intact || f.lines > 2*k.set.len()+1000)
	if rewrite {
		e, f.lines = k.set.all(), 0
	}
	k.mu.Unlock()

	var err error
	switch {
	case rewrite:
		err = sysfile.WriteAtomic(f.name, encode(e, used), 0o600)
	case e.len() > 0 || used != f.used:
		err = f.append(encode(e, used != f.used))
	default:
		return
	}
	if err != nil && !f.failed {
		k.cfg.Logger.Warn("cannot store the evidence of ages, keeping it in memory", "path", f.name, "err", err)
	}
	f.lines, f.used, f.intact, f.failed = f.lines+e.len(), used, err == nil, err != nil
}

// load reads the file. Its existence records that the node collects evidence.
func (k *Keeper) load() {
	data, err := os.ReadFile(k.file.name)
	if errors.Is(err, os.ErrNotExist) {
		return
	}
	e, used, corrupt := decode(data)
	if err != nil || corrupt > 0 {
		k.cfg.Logger.Warn("cannot read all stored evidence of ages, copying it from other nodes", "path", k.file.name, "corrupt_lines", corrupt, "err", err)
	}
	k.set.merge(e)
	k.used, k.restored = used, true
	k.file.lines, k.file.used, k.file.intact, k.file.unread = e.len(), used, corrupt == 0, err != nil
	k.active.Open()
}
