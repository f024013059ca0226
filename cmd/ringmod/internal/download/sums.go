package download

import (
	"errors"
	"io/fs"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// sums holds the h1 hashes of go.sum files. As there, the version of a go.mod ends in "/go.mod".
type sums map[module.Version]sum

// sum is a hash and the file or checksum database that lists it. The hash is empty if files disagree.
type sum struct{ hash, file string }

func readSums(files []string) (sums, error) {
	all := sums{}
	for _, file := range files {
		data, err := textfile.List.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		all.add(file, string(data))
	}
	return all, nil
}

// add adds the hashes in a go.sum file. It skips malformed lines, which the go command reports.
func (s sums) add(file, content string) {
	for line := range strings.Lines(content) {
		fields := strings.Fields(line)
		if len(fields) != 3 || !strings.HasPrefix(fields[2], "h1:") || fields[2] == modlist.EmptyModHash {
			continue
		}
		m := module.Version{Path: fields[0], Version: fields[1]}
		if earlier, ok := s[m]; !ok {
			s[m] = sum{fields[2], file}
		} else if earlier.hash != fields[2] {
			s[m] = sum{}
		}
	}
}

func (s sums) zip(m module.Version) sum { return s[m] }

func (s sums) mod(m module.Version) sum { return s[goModOf(m)] }

// goModOf returns the name under which go.sum and checksum databases list the go.mod file of m.
func goModOf(m module.Version) module.Version {
	return module.Version{Path: m.Path, Version: m.Version + "/go.mod"}
}
