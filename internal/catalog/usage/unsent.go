package usage

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"golang.org/x/mod/module"
)

// unsent is the JSON form of a download.
type unsent struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reader  string `json:"reader"`
	Day     day    `json:"day"`
}

// Unsent encodes the records that no node has stored, so that another process can resend them. Equal sets have equal encodings.
func (r *Recorder) Unsent() []byte {
	r.mu.Lock()
	pending := slices.Collect(maps.Keys(r.pending))
	r.mu.Unlock()
	lines := make([][]byte, len(pending))
	for i, d := range pending {
		lines[i], _ = json.Marshal(unsent{d.version.Path, d.version.Version, d.reader.name, d.reader.last})
	}
	slices.SortFunc(lines, bytes.Compare)
	return bytes.Join(lines, []byte("\n"))
}

// Resend records the downloads in a result of Unsent.
func (r *Recorder) Resend(data []byte) {
	for line := range bytes.Lines(data) {
		var u unsent
		if json.Unmarshal(line, &u) == nil {
			r.Record(module.Version{Path: u.Module, Version: u.Version}, u.Reader, u.Day.time())
		}
	}
}
