package vulnfeed

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// The index files of https://go.dev/security/vuln/database.
const (
	indexFile      = "index/db.json"
	maxIndexSize   = 64 << 10
	modulesFile    = "index/modules.json"
	maxModulesSize = 32 << 20
)

// parseIndex returns the time in index/db.json.
func parseIndex(data []byte) (time.Time, error) {
	var index struct{ Modified time.Time }
	if json.Unmarshal(data, &index) != nil || index.Modified.IsZero() {
		return time.Time{}, errors.New(indexFile + ` is not a JSON object with a "modified" time: check that the source is a Go vulnerability database`)
	}
	return index.Modified.UTC(), nil
}

// safeID matches the IDs that can be used as an element of a URL path.
var safeID = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:+-]{0,254}$`)

// parseModules returns the modification times of the records in index/modules.json, by ID.
func parseModules(data []byte) (map[string]time.Time, error) {
	var modules []struct {
		Vulns []struct {
			ID       string
			Modified time.Time
		}
	}
	if err := json.Unmarshal(data, &modules); err != nil {
		return nil, fmt.Errorf("%s: %w", modulesFile, err)
	}
	records := map[string]time.Time{}
	for _, m := range modules {
		for _, v := range m.Vulns {
			if !safeID.MatchString(v.ID) {
				return nil, fmt.Errorf("%s: invalid id %.100q", modulesFile, v.ID)
			}
			if records[v.ID] = v.Modified; len(records) > vulndb.MaxRecords {
				return nil, fmt.Errorf("%w: %s lists more than %d records", vulndb.ErrTooLarge, modulesFile, vulndb.MaxRecords)
			}
		}
	}
	return records, nil
}

// checkIndex fails if the file name is the index/modules.json of a database that lacks a listed record.
func checkIndex(fsys fs.FS, name string) error {
	root, ok := strings.CutSuffix(strings.TrimSuffix(path.Clean(name), ".gz"), modulesFile)
	if !ok || !isIndexFile(name) || kindOf(root+"ID/record.json") == ignoredFile {
		return nil
	}
	data, err := readJSONFile(fsys, root+modulesFile, maxModulesSize)
	if err != nil {
		return err
	}
	records, err := parseModules(data)
	missing := 0
	for id := range records {
		if !hasJSONFile(fsys, root+"ID/"+id+".json") {
			missing++
		}
	}
	if missing > 0 {
		return fmt.Errorf("%s lists %s that the source lacks: copy the database again", textfmt.Line(name, 300), textfmt.Number(missing, "record", "records"))
	}
	return err
}

// hasJSONFile reports whether name or name.gz exists.
func hasJSONFile(fsys fs.FS, name string) bool {
	_, err := fs.Stat(fsys, name)
	if err != nil {
		_, err = fs.Stat(fsys, name+".gz")
	}
	return err == nil
}

// readIndexFile returns the time of the database in the directory root, which is empty or ends in a slash.
func readIndexFile(fsys fs.FS, root string) (time.Time, error) {
	data, err := readJSONFile(fsys, root+indexFile, maxIndexSize)
	if err != nil {
		return time.Time{}, err
	}
	return parseIndex(data)
}

// readJSONFile reads name or name.gz.
func readJSONFile(fsys fs.FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = fsys.Open(name + ".gz")
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return readAll(f, limit)
}
