package modcache

import (
	"encoding/json"
	"fmt"
	"time"

	"golang.org/x/mod/module"
)

// info has the fields of a .info file that the go command keeps in its cache, in its order.
type info struct {
	Version string
	Time    time.Time
	Origin  *struct {
		VCS, URL, Subdir, Hash, Ref string `json:",omitempty"`
	} `json:",omitempty"`
}

// HasInfo reports whether the .info file is cached.
func (e *Entry) HasInfo() bool { return exists(e.base + ".info") }

// AddInfo stores the .info file that a proxy returned. No checksum covers it.
func (e *Entry) AddInfo(data []byte) error {
	var i info
	if err := json.Unmarshal(data, &i); err != nil {
		return fmt.Errorf("invalid .info file: %w", err)
	}
	if i.Version != e.mod.Version {
		return fmt.Errorf("the .info file describes version %.100q", i.Version)
	}
	if i.Origin != nil && module.IsPseudoVersion(i.Version) {
		i.Origin.Ref = "" // a branch, which moves
	}
	data, err := json.Marshal(i)
	if err != nil {
		return err
	}
	return writeFile(e.base+".info", data)
}
