package textfile

import (
	"fmt"
	"io"
	"os"
)

// Limit is the maximum size of one kind of file. docs/reference/configuration.md#file-sizes
// lists the limits.
type Limit struct {
	Bytes int64
	Kind  string // describes the file in errors, such as "a token file"
}

// The limits of files that more than one package reads.
var (
	Config = Limit{1 << 20, "a configuration file"}
	Netrc  = Limit{1 << 20, "a netrc file"}
	PEM    = Limit{4 << 20, "a certificate or key file"}
	List   = Limit{64 << 20, "a module list"}
)

// TooLargeError reports input that exceeds its limit.
type TooLargeError struct {
	Name  string
	Limit Limit
}

func (e *TooLargeError) Error() string {
	size := fmt.Sprintf("%d bytes", e.Limit.Bytes)
	switch {
	case e.Limit.Bytes%(1<<20) == 0:
		size = fmt.Sprintf("%d MiB", e.Limit.Bytes>>20)
	case e.Limit.Bytes%(1<<10) == 0:
		size = fmt.Sprintf("%d KiB", e.Limit.Bytes>>10)
	}
	return fmt.Sprintf("%s is larger than %s, the limit for %s: check that it is the right file, or make it smaller", e.Name, size, e.Limit.Kind)
}

// ReadFile is os.ReadFile with a size limit. It does not call Decode. A regular file that is too
// large is refused without being read; a pipe or device is read up to the limit.
func (l Limit) ReadFile(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > l.Bytes {
		return nil, &TooLargeError{name, l}
	}
	return l.ReadAll(name, file)
}

// ReadAll is io.ReadAll with a size limit. name identifies r in the error.
func (l Limit) ReadAll(name string, r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, l.Bytes+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > l.Bytes {
		return nil, &TooLargeError{name, l}
	}
	return data, nil
}
