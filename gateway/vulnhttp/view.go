package vulnhttp

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// maxViews bounds the memory for generated files: about 5 MB for each view whose zip was requested.
const maxViews = 4

var errNoRecord = errors.New("no such record in the vulnerability database")

// viewCache holds the views of one snapshot.
type viewCache struct {
	snapshot *vulndb.Snapshot
	patterns privacy.Patterns // of private modules
	private  []string         // the private modules that have records

	mu    sync.Mutex
	views map[string]*view // by the hidden modules
}

// view is the part of a snapshot that some viewers may read.
type view struct {
	records []*vulndb.Record // sorted by ID
	hidden  map[string]bool  // by module path
	private bool             // some of the records are private
	etag    string

	mu    sync.Mutex
	files map[string][]byte
}

func (h *handler) viewsOf(s *vulndb.Snapshot) *viewCache {
	patterns := h.cfg.Private.Patterns()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cache == nil || h.cache.snapshot != s || h.cache.patterns != patterns {
		private := map[string]bool{}
		for _, r := range s.Records() {
			for _, path := range r.Modules {
				if patterns.Match(path) {
					private[path] = true
				}
			}
		}
		h.cache = &viewCache{snapshot: s, patterns: patterns, private: slices.Sorted(maps.Keys(private)), views: map[string]*view{}}
	}
	return h.cache
}

func (c *viewCache) view(client viewer.Viewer) *view {
	hidden := slices.DeleteFunc(slices.Clone(c.private), client.CanRead)
	key := strings.Join(hidden, " ")
	c.mu.Lock()
	defer c.mu.Unlock()
	if v := c.views[key]; v != nil {
		return v
	}
	v := &view{hidden: map[string]bool{}, private: len(hidden) < len(c.private), files: map[string][]byte{}}
	for _, path := range hidden {
		v.hidden[path] = true
	}
	v.records = slices.DeleteFunc(c.snapshot.Records(), v.hides)
	// The ETag covers only visible records, so it does not reveal changes to the others.
	hash := sha256.New()
	fmt.Fprint(hash, c.snapshot.Meta().Modified.UnixNano())
	for _, r := range v.records {
		_, data := c.snapshot.Record(r.ID)
		hash.Write(data)
	}
	v.etag = fmt.Sprintf(`"%x"`, hash.Sum(nil)[:16])
	if len(c.views) >= maxViews {
		clear(c.views)
	}
	c.views[key] = v
	return v
}

func (v *view) hides(r *vulndb.Record) bool {
	return slices.ContainsFunc(r.Modules, func(path string) bool { return v.hidden[path] })
}

// file returns the content of an endpoint.
func (v *view) file(s *vulndb.Snapshot, name string) ([]byte, error) {
	base, compressed := strings.CutSuffix(name, ".gz")
	var (
		data []byte
		err  error
	)
	if file, ok := strings.CutPrefix(base, "ID/"); ok {
		var r *vulndb.Record
		if r, data = s.Record(strings.TrimSuffix(file, ".json")); r == nil || v.hides(r) {
			return nil, errNoRecord
		}
	} else if data, err = v.generated(s, base); err != nil {
		return nil, err
	}
	if compressed || name == "vulndb.zip" {
		return data, nil
	}
	z, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(z)
}

// generated returns vulndb.zip or a compressed index file.
func (v *view) generated(s *vulndb.Snapshot, name string) ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if data := v.files[name]; data != nil {
		return data, nil
	}
	var (
		buf bytes.Buffer
		err error
	)
	if name == "vulndb.zip" {
		err = v.writeZip(&buf, s)
	} else {
		z := gzip.NewWriter(&buf)
		err = errors.Join(json.NewEncoder(z).Encode(v.index(s, name)), z.Close())
	}
	if err != nil {
		return nil, err
	}
	v.files[name] = bytes.Clone(buf.Bytes())
	return v.files[name], nil
}

type indexEntry struct {
	ID       string    `json:"id,omitempty"`
	Modified time.Time `json:"modified"`
	Fixed    string    `json:"fixed,omitempty"`
	Aliases  []string  `json:"aliases,omitempty"`
}

type moduleEntry struct {
	Path  string       `json:"path"`
	Vulns []indexEntry `json:"vulns"`
}

// index returns the JSON value of an index file.
func (v *view) index(s *vulndb.Snapshot, name string) any {
	switch name {
	case "index/db.json":
		return indexEntry{Modified: s.Meta().Modified}
	case "index/vulns.json":
		vulns := sliceutil.Map(v.records, func(r *vulndb.Record) indexEntry {
			return indexEntry{ID: r.ID, Modified: r.Modified, Aliases: r.Aliases}
		})
		return vulns
	}
	byPath := map[string][]indexEntry{}
	for _, r := range v.records {
		for _, path := range r.Modules {
			// govulncheck skips the record for all versions from Fixed on.
			fixed := strings.TrimPrefix(s.UpperBound(r.ID, path), "v")
			byPath[path] = append(byPath[path], indexEntry{ID: r.ID, Modified: r.Modified, Fixed: fixed})
		}
	}
	modules := sliceutil.Map(slices.Sorted(maps.Keys(byPath)), func(path string) moduleEntry { return moduleEntry{path, byPath[path]} })
	return modules
}

func (v *view) writeZip(w io.Writer, s *vulndb.Snapshot) error {
	z := zip.NewWriter(w)
	for _, name := range []string{"index/db.json", "index/modules.json", "index/vulns.json"} {
		f, err := z.Create(name)
		if err != nil {
			return err
		}
		if err := json.NewEncoder(f).Encode(v.index(s, name)); err != nil {
			return err
		}
	}
	var document gzip.Reader
	for _, r := range v.records {
		f, err := z.Create("ID/" + r.ID + ".json")
		if err != nil {
			return err
		}
		_, data := s.Record(r.ID)
		if err := document.Reset(bytes.NewReader(data)); err != nil {
			return err
		}
		if _, err := io.Copy(f, &document); err != nil {
			return err
		}
	}
	return z.Close()
}
