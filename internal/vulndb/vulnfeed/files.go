package vulnfeed

import (
	"encoding/json"
	"errors"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// fileKind is what the name of a file in a directory or zip says about its content.
type fileKind int

const (
	ignoredFile fileKind = iota
	jsonFile
	textFile    // may have records in a format that is not read
	archiveFile // may have any file
)

var errFormat = errors.New("records in this format are not read: store each one as a .json file")

// kindOf classifies a file by its path within the source.
func kindOf(name string) fileKind {
	if isIndexFile(name) || slices.ContainsFunc(strings.Split(path.Clean(name), "/"), isHidden) {
		return ignoredFile
	}
	switch path.Ext(strings.TrimSuffix(strings.ToLower(name), ".gz")) {
	case ".json":
		return jsonFile
	case ".yaml", ".yml", ".jsonl", ".ndjson":
		return textFile
	case ".zip", ".tar", ".tgz", ".bz2", ".xz", ".zst", ".7z":
		return archiveFile
	}
	return ignoredFile
}

// isHidden reports whether a file or directory is no part of a source. The test data of a repository
// has invented and malformed records.
func isHidden(element string) bool { return strings.HasPrefix(element, ".") || element == "testdata" }

func isIndexFile(name string) bool {
	dir, file := path.Split(strings.TrimSuffix(name, ".gz"))
	return path.Base(dir) == "index" && slices.Contains([]string{"db.json", "modules.json", "vulns.json"}, file)
}

var (
	affectedKey = regexp.MustCompile(`affected["']?\s*:`)
	packageKey  = regexp.MustCompile(`(ecosystem|purl)["']?\s*:`)
)

// containsRecord reports whether JSON or YAML has the keys of an OSV record at any depth.
func containsRecord(data []byte) bool {
	data = textfile.Decode(data)
	return affectedKey.Match(data) && packageKey.Match(data)
}

// isOtherJSON reports whether a file is valid JSON that was not meant as a record. In the ID directory
// of a database, such a file has taken the place of one.
func isOtherJSON(name string, data []byte) bool {
	var fields struct{ ID, Affected json.RawMessage }
	data = textfile.Decode(data)
	_ = json.Unmarshal(data, &fields) // a value other than an object has no fields
	return path.Base(path.Dir(name)) != "ID" && json.Valid(data) && fields.ID == nil && fields.Affected == nil && !containsRecord(data)
}
