package resolve

import (
	"bytes"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// FromList returns the module that the body of @v/list describes.
func FromList(path string, list []byte, read func(version string, file Files) []byte) *Module {
	m := &Module{Path: path, Read: read, times: map[string]time.Time{}}
	for line := range bytes.Lines(list) {
		fields := strings.Fields(string(line))
		if len(fields) > 0 {
			m.Listed = append(m.Listed, fields[0])
		}
		if len(fields) > 1 {
			m.times[fields[0]], _ = time.Parse(time.RFC3339, fields[1])
		}
	}
	return m
}

// Add records a file by its escaped name. It ignores names that are not files of a version.
func (i Inventory) Add(name string) {
	t, err := target.Parse(name)
	if err != nil {
		return
	}
	for _, file := range []Files{Info, Mod, Zip} {
		if file.kind() == t.Kind {
			i[t.Version] |= file
		}
	}
}

// Target returns the name of one file of a version.
func (f Files) Target(path, version string) (target.Target, error) {
	return target.ForVersion(module.Version{Path: path, Version: version}, f.kind())
}

func (f Files) kind() target.Kind {
	switch f {
	case Info:
		return target.Info
	case Mod:
		return target.Mod
	default:
		return target.Zip
	}
}

// FormatList returns the body of @v/list. It is never nil.
func FormatList(versions []string) []byte {
	if len(versions) == 0 {
		return []byte{}
	}
	return []byte(strings.Join(versions, "\n") + "\n")
}
