package modcache

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// info has the fields of a .info file that the go command keeps in its cache, in its order.
type info struct {
	Version string
	Time    time.Time
	Origin  *struct {
		VCS, URL, Subdir, Hash, Ref string `json:",omitempty"`
	} `json:",omitempty"`
}

func (e *Entry) parseInfo(data []byte) (i info, err error) {
	if err := json.Unmarshal(data, &i); err != nil {
		return i, fmt.Errorf("invalid .info file: %w", err)
	}
	if i.Version != e.mod.Version {
		return i, fmt.Errorf("the .info file describes version %.100q", i.Version)
	}
	return i, nil
}

// CheckInfo reports whether a valid .info file is cached, and removes an invalid one.
func (e *Entry) CheckInfo() bool {
	data, err := sysfile.ReadFile(e.base + ".info")
	if err != nil {
		return false
	}
	if _, err = e.parseInfo(data); err != nil {
		_ = os.Remove(e.base + ".info") // AddInfo also replaces the file
	}
	return err == nil
}

// AddInfo stores the .info file that a proxy returned. No checksum covers it.
func (e *Entry) AddInfo(data []byte) error {
	i, err := e.parseInfo(data)
	if err != nil {
		return err
	}
	if i.Origin != nil && module.IsPseudoVersion(i.Version) {
		i.Origin.Ref = "" // a branch, which moves
	}
	data, err = json.Marshal(i)
	if err != nil {
		return err
	}
	return writeFile(e.base+".info", data)
}
