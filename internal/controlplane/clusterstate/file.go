package clusterstate

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The first line of the file is formatName and the SHA-256 of the rest, which is a record in JSON.
const (
	formatName  = "ringmod gateway state 1 "
	fileSuffix  = ".state"
	maxFileSize = 64 << 20 // fits a full purge.Set with the longest names and reasons
)

// record is the content of the file.
type record struct {
	Gateway string          `json:"gateway"`        // see file.gateway
	Edge    string          `json:"edge,omitempty"` // see file.edge
	Seeds   []string        `json:"seeds"`
	Written time.Time       `json:"written"` // the ages of the tombstones refer to this time
	Contact time.Time       `json:"contact,omitzero"`
	Nodes   []string        `json:"nodes"`
	Message json.RawMessage `json:"message"`            // a WatchViewResponse without a view
	Shared  json.RawMessage `json:"settings,omitempty"` // a SettingsUpdate; older releases omit it

	shared     *ringmodv1.SettingsUpdate
	message    *ringmodv1.WatchViewResponse
	tombstones []purge.Tombstone // of message; set by decode
}

func header(body []byte) string { return fmt.Sprintf("%s%x", formatName, sha256.Sum256(body)) }

func encode(r *record) (data []byte, err error) {
	if r.Message, err = protojson.Marshal(r.message); err != nil {
		return nil, err
	}
	if r.Shared, err = protojson.Marshal(r.shared); err != nil {
		return nil, err
	}
	body, err := json.Marshal(r)
	body = append(body, '\n')
	return append([]byte(header(body)+"\n"), body...), err
}

func decode(data []byte) (*record, error) {
	head, body, _ := bytes.Cut(data, []byte("\n"))
	if string(head) != header(body) {
		return nil, errors.New("the file is damaged or has an unknown format")
	}
	r := &record{message: &ringmodv1.WatchViewResponse{}}
	if err := json.Unmarshal(body, r); err != nil {
		return nil, err
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(r.Message, r.message); err != nil {
		return nil, err
	}
	r.shared = &ringmodv1.SettingsUpdate{Complete: true}
	if r.Shared != nil {
		if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(r.Shared, r.shared); err != nil {
			return nil, err
		}
	}
	r.Nodes = r.Nodes[:min(len(r.Nodes), maxNodes)]
	for _, addr := range r.Nodes {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return nil, err
		}
	}
	for _, p := range r.message.GetTombstones() {
		t, err := purge.Decode(p)
		if err != nil {
			return nil, err
		}
		t.Made = t.Made.Add(-max(0, time.Since(r.Written)))
		r.tombstones = append(r.tombstones, t)
	}
	return r, nil
}

// file is the state file of one gateway. It is not safe for concurrent use.
type file struct {
	path    string
	gateway string // hash of the settings that identify the gateway, except its seeds
	edge    string // for an edge, the same without its address
	seeds   []string
	sum     [sha256.Size]byte // of the content last read or written
}

// findFile returns the gateway's most recent file, or else a new one. Different clusters often have
// the default name, so the seeds must match too, but only in part, since operators edit them.
func findFile(cfg Config) *file {
	seeds := slices.Compact(slices.Sorted(slices.Values(cfg.Seeds)))
	id := shortHash(fmt.Sprintf("%q %t %q", cfg.Cluster, cfg.Gossip, cfg.HTTPAddr))
	prefix := "gateway-" + id + "-"
	var edge string
	if cfg.Edge {
		edge = shortHash(fmt.Sprintf("%q %t", cfg.Cluster, cfg.Gossip))
	}
	named := func(name string) *file {
		return &file{path: filepath.Join(cfg.Dir, name), gateway: id, edge: edge, seeds: seeds}
	}

	found := named(prefix + shortHash(fmt.Sprintf("%q", seeds)) + fileSuffix)
	var newest time.Time
	entries, _ := os.ReadDir(cfg.Dir) // reading or writing the file reports any problem
	for _, entry := range entries {
		if !cfg.Edge && !strings.HasPrefix(entry.Name(), prefix) || !strings.HasSuffix(entry.Name(), fileSuffix) {
			continue
		}
		f := named(entry.Name())
		if r, err := f.read(); err == nil && r.Written.After(newest) {
			found, newest = f, r.Written
		}
	}
	return found
}

// FilePath returns the path of another file of this gateway, which ends in suffix. It returns "" if
// nothing is saved.
func (s *State) FilePath(suffix string) string {
	if s.file == nil {
		return ""
	}
	return strings.TrimSuffix(s.file.path, fileSuffix) + suffix
}

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:6])
}

// owns reports whether r was written by this gateway, possibly with other seeds of the same cluster.
func (f *file) owns(r *record) bool {
	isKnown := func(seed string) bool { return slices.Contains(r.Seeds, seed) || slices.Contains(r.Nodes, seed) }
	same := r.Gateway == f.gateway || f.edge != "" && r.Edge == f.edge
	return same && (slices.Equal(f.seeds, r.Seeds) || slices.ContainsFunc(f.seeds, isKnown))
}

func (f *file) read() (*record, error) {
	info, err := os.Stat(f.path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return nil, errors.New("not a state file")
	}
	data, err := sysfile.ReadFile(f.path)
	if err != nil {
		return nil, err
	}
	f.sum = sha256.Sum256(data)
	r, err := decode(data)
	if err == nil && !f.owns(r) {
		return nil, errors.New("the file belongs to another gateway")
	}
	return r, err
}

// readIfReplaced returns the file's record if another process has written it, or else nil.
func (f *file) readIfReplaced() *record {
	last := f.sum
	if r, err := f.read(); err == nil && f.sum != last {
		return r
	}
	return nil
}

func (f *file) write(r *record) error {
	r.Gateway, r.Edge, r.Seeds = f.gateway, f.edge, f.seeds
	data, err := encode(r)
	if err != nil {
		return err
	}
	dir := filepath.Dir(f.path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := sysfile.WriteAtomic(f.path, data, 0o600); err != nil {
		return err
	}
	f.sum = sha256.Sum256(data)
	_ = sysfile.SyncDir(dir) // not every file system supports it
	return nil
}

// discard removes the file, or empties it if its directory is not writable.
func (f *file) discard() error {
	if info, err := os.Lstat(f.path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || err == nil && info.IsDir() {
		return nil
	}
	if sysfile.Remove(f.path) == nil {
		_ = sysfile.SyncDir(filepath.Dir(f.path))
		return nil
	}
	_ = os.Chmod(f.path, 0o600) // Truncate reports a failure
	return os.Truncate(f.path, 0)
}

func (f *file) checkWritable() error {
	open, err := sysfile.OpenFile(f.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return open.Close()
}
