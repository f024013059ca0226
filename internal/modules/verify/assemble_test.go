package verify

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
)

// part describes one entry of a zip built by assemble.
type part struct {
	content    string
	before     string // bytes before the local header
	method     uint16
	descriptor string // form of the data descriptor: "" (none), "signed" (with signature), "bare" (without), or "signed64" or "bare64" (8-byte sizes)
	zip64      bool   // put the sizes in a zip64 extra field of the local header
	padding    string // appended to deflated data and included in the compressed size
	hidden     bool   // omit the entry from the central directory
}

func (p part) compressed() []byte {
	if p.method == zip.Store {
		return []byte(p.content)
	}
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, 6)
	_, _ = io.WriteString(w, p.content)
	w.Close()
	return append(b.Bytes(), p.padding...)
}

func (p part) local(name string, crc uint32, compressed, size int) []byte {
	le := binary.LittleEndian
	h := le.AppendUint32(nil, localSignature)
	flags, extra := 0, []byte(nil)
	declared := [2]uint32{uint32(compressed), uint32(size)}
	if p.descriptor != "" {
		flags, crc, declared = descriptorFlag, 0, [2]uint32{}
	}
	if p.zip64 {
		declared = [2]uint32{1<<32 - 1, 1<<32 - 1}
		extra = append(extra, 0x99, 0x99, 1, 0, 0, 1, 0, 16, 0)
		extra = le.AppendUint64(le.AppendUint64(extra, uint64(size)), uint64(compressed))
	}
	for _, v := range []uint16{20, uint16(flags), p.method, 0, 0} {
		h = le.AppendUint16(h, v)
	}
	for _, v := range []uint32{crc, declared[0], declared[1]} {
		h = le.AppendUint32(h, v)
	}
	h = le.AppendUint16(le.AppendUint16(h, uint16(len(name))), uint16(len(extra)))
	return append(append(h, name...), extra...)
}

func (p part) dataDescriptor(crc uint32, compressed, size int) []byte {
	le := binary.LittleEndian
	if p.descriptor == "" {
		return nil
	}
	var d []byte
	if strings.HasPrefix(p.descriptor, "signed") {
		d = le.AppendUint32(d, 0x08074b50)
	}
	d = le.AppendUint32(d, crc)
	if strings.HasSuffix(p.descriptor, "64") {
		return le.AppendUint64(le.AppendUint64(d, uint64(compressed)), uint64(size))
	}
	return le.AppendUint32(le.AppendUint32(d, uint32(compressed)), uint32(size))
}

func (p part) central(name string, crc uint32, compressed, size, at int) []byte {
	le := binary.LittleEndian
	h := le.AppendUint32(nil, 0x02014b50)
	flags := 0
	if p.descriptor != "" {
		flags = descriptorFlag
	}
	for _, v := range []uint16{20, 20, uint16(flags), p.method, 0, 0} {
		h = le.AppendUint16(h, v)
	}
	for _, v := range []uint32{crc, uint32(compressed), uint32(size)} {
		h = le.AppendUint32(h, v)
	}
	h = le.AppendUint16(h, uint16(len(name)))
	h = le.AppendUint32(append(h, make([]byte, 12)...), uint32(at))
	return append(h, name...)
}

// assemble builds a zip from parts. editDirectory can reorder or modify the central directory
// records. prefix is prepended without adjusting the offsets, and comment becomes the archive
// comment.
func assemble(parts []part, editDirectory func([][]byte), prefix, comment string) []byte {
	var b []byte
	var directory [][]byte
	for i, p := range parts {
		name := fmt.Sprintf("%s/f%d", downloadModule.String(), i)
		compressed, crc := p.compressed(), crc32.ChecksumIEEE([]byte(p.content))
		b = append(b, p.before...)
		if !p.hidden {
			directory = append(directory, p.central(name, crc, len(compressed), len(p.content), len(b)))
		}
		b = append(b, p.local(name, crc, len(compressed), len(p.content))...)
		b = append(append(b, compressed...), p.dataDescriptor(crc, len(compressed), len(p.content))...)
	}
	editDirectory(directory)
	start, all := len(b), bytes.Join(directory, nil)
	le := binary.LittleEndian
	end := le.AppendUint32(append(b, all...), 0x06054b50)
	end = append(end, 0, 0, 0, 0)
	end = le.AppendUint16(le.AppendUint16(end, uint16(len(directory))), uint16(len(directory)))
	end = le.AppendUint32(le.AppendUint32(end, uint32(len(all))), uint32(start))
	end = le.AppendUint16(end, uint16(len(comment)))
	return append(append([]byte(prefix), end...), comment...)
}
