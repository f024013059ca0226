package direct

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// maxImports limits the stored go-import records. Beyond it, records are added only for paths that
// are modules, because clients can request any number of other paths.
const maxImports = 20000

// goImport is the content of a go-import meta tag.
type goImport struct {
	Prefix, VCS, URL, Subdir string
}

// importRecord is the go-import tag last served for one import path. Paths below it may have
// records of their own.
type importRecord struct {
	goImport

	Path string
	Seen int64 // Unix time in microseconds
	Lost bool  `json:",omitempty"` // the host responds, but no longer with a go-import tag
}

const quoted = `("(?:[^"\\\n]|\\.)*")`

var (
	// foundTag matches the go-import tag that 'go list -v' logs. SubDir is missing before Go 1.25.
	foundTag = regexp.MustCompile(`(?m)^get ` + quoted + `: found meta tag \w+\.metaImport\{Prefix:` + quoted + `, VCS:` + quoted +
		`, RepoRoot:` + quoted + `(?:, SubDir:` + quoted + `)?\} at `)
	discoveryLog = regexp.MustCompile(`(?m)^get ` + quoted + `: (found meta tag|verifying non-authoritative meta tag).*\n?`)
	// probeLog matches the go command's log of failed attempts at URL schemes, up to its error
	// message.
	probeLog = regexp.MustCompile(`(?ms)^# cd .*?^(go: )`)
)

// cutTag returns the go-import tag logged for path, if any, and stderr without the discovery log.
func cutTag(stderr, path string) (tag goImport, rest string) {
	rest = probeLog.ReplaceAllString(discoveryLog.ReplaceAllString(stderr, ""), "$1")
	fields := foundTag.FindStringSubmatch(stderr)
	for i, field := range fields {
		fields[i], _ = strconv.Unquote(field) // "" for a missing SubDir
	}
	if fields == nil || fields[1] != path || !hasPathPrefix(path, fields[2]) {
		return goImport{}, rest
	}
	return goImport{Prefix: fields[2], VCS: fields[3], URL: fields[4], Subdir: fields[5]}, rest
}

func hasPathPrefix(path, prefix string) bool {
	return prefix != "" && strings.HasPrefix(path+"/", strings.TrimSuffix(prefix, "/")+"/")
}

// prefixes yields path and its parents, longest first.
func prefixes(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for p := path; p != "" && yield(p); {
			p = p[:max(0, strings.LastIndexByte(p, '/'))]
		}
	}
}

func (d *Direct) recordFile(dir, path string) string {
	return filepath.Join(d.cfg.Dir, dir, fmt.Sprintf("%x.json", sha256.Sum256([]byte(path))))
}

func (d *Direct) readRecord(dir, path string, record any) bool {
	data, err := os.ReadFile(d.recordFile(dir, path))
	return err == nil && json.Unmarshal(data, record) == nil
}

func (d *Direct) writeRecord(ctx context.Context, dir, path string, record any) {
	file := d.recordFile(dir, path)
	data, err := json.Marshal(record)
	if err == nil {
		err = errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), sysfile.WriteAtomic(file, data, 0o600))
	}
	if err != nil {
		d.log.WarnContext(ctx, "cannot store the repository location of a module", "module", path, "err", err)
	}
}

const importsDir = "imports"

func (d *Direct) loadImport(path string) (r importRecord, ok bool) {
	ok = d.readRecord(importsDir, path, &r) && r.Path == path
	return r, ok
}

// storeImport saves the go-import tag that the go command accepted for path, and also for
// tag.Prefix, whose page the go command checks too. It ignores tags from a replayProxy. Once
// maxImports records exist, it adds one only if isModule is set. If the repository has changed, it
// calls Config.Moved.
func (d *Direct) storeImport(ctx context.Context, path string, tag goImport, isModule bool) {
	if tag.Prefix == "" || d.replay != nil {
		return
	}
	before, known := d.loadImport(tag.Prefix)
	if !known {
		if p, ok := d.loadGuess(tag.Prefix); ok {
			before, known = importRecord{goImport: goImport{URL: p.URL}, Lost: p.Lost}, true
		}
	}
	now := time.Now().UnixMicro()
	for p := range prefixes(path) {
		if p != path && p != tag.Prefix {
			continue
		}
		if _, exists := d.loadImport(p); exists || isModule || d.hasRoom() {
			d.writeRecord(ctx, importsDir, p, importRecord{goImport: tag, Path: p, Seen: now})
		}
	}
	if known && (before.URL != tag.URL || before.Lost) {
		d.moved(ctx, tag.Prefix, before.URL, tag.URL)
	}
}

func (d *Direct) hasRoom() bool {
	files, _ := os.ReadDir(filepath.Join(d.cfg.Dir, importsDir)) // the directory may not exist yet
	return len(files) < maxImports
}
