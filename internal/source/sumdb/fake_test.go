package sumdb_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	xsumdb "golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/note"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
)

const dbName = "sum.example.com/db"

// database is an in-memory checksum database, using the server from golang.org/x/mod.
type database struct {
	skey, vkey string
	ops        *xsumdb.TestServer
	http       *xsumdb.Server
}

func newDatabase(t testing.TB) *database {
	t.Helper()
	skey, vkey, err := note.GenerateKey(nil, dbName)
	if err != nil {
		t.Fatal(err)
	}
	return newDatabaseWithKey(skey, vkey, "h1:")
}

// newDatabaseWithKey returns a database that signs with the given key. Databases with the same key
// and different zip hash prefixes are forks of each other.
func newDatabaseWithKey(skey, vkey, prefix string) *database {
	ops := xsumdb.NewTestServer(skey, func(path, version string) ([]byte, error) {
		if strings.HasPrefix(path, "private.org/") {
			return nil, fs.ErrNotExist
		}
		return fmt.Appendf(nil, "%s %s %szip%s\n%s %s/go.mod h1:mod%s\n", path, version, prefix, path, path, version, path), nil
	})
	return &database{skey, vkey, ops, xsumdb.NewServer(ops)}
}

func mod(i int) module.Version {
	return module.Version{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"}
}

// grow adds the records for mod(from) through mod(to-1).
func (db *database) grow(t testing.TB, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if _, err := db.ops.Lookup(t.Context(), mod(i)); err != nil {
			t.Fatal(err)
		}
	}
}

func (db *database) get(rest string) (data []byte, err error) {
	defer func() { // the test server panics on tiles outside the tree
		if e := recover(); e != nil {
			err = &cacheapi.Error{Reason: cacheapi.Broken, Source: "fake", Text: fmt.Sprint(e)}
		}
	}()
	rec := httptest.NewRecorder()
	db.http.ServeHTTP(rec, httptest.NewRequest(http.MethodGet, "/"+rest, nil))
	switch rec.Code {
	case http.StatusOK:
		return rec.Body.Bytes(), nil
	case http.StatusNotFound:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "fake", Text: "404 Not Found"}
	default:
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Source: "fake", Text: rec.Body.String()}
	}
}

// remote is a sumdb.Remote that counts requests and can tamper with responses.
type remote struct {
	mu     sync.Mutex
	db     *database
	counts map[string]int
	// intercept, if set, replaces the database's response.
	intercept func(rest string, data []byte, err error) ([]byte, error)
}

func (r *remote) Fetch(ctx context.Context, t target.Target, _ cacheapi.Options) ([]byte, error) {
	r.mu.Lock()
	r.counts[t.Rest]++
	db, intercept := r.db, r.intercept
	r.mu.Unlock()
	if t.DB != dbName {
		return nil, fmt.Errorf("request for unexpected database %q", t.DB)
	}
	data, err := db.get(t.Rest)
	if intercept != nil {
		data, err = intercept(t.Rest, data, err)
	}
	return data, err
}

func (r *remote) set(intercept func(rest string, data []byte, err error) ([]byte, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intercept = intercept
}

// requests returns the number of requests whose path within the database begins with prefix.
func (r *remote) requests(prefix string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for rest, count := range r.counts {
		if strings.HasPrefix(rest, prefix) {
			n += count
		}
	}
	return n
}

var errDown = &cacheapi.Error{Reason: cacheapi.Broken, Source: "fake", Text: "connection refused"}

func down(string, []byte, error) ([]byte, error) { return nil, errDown }

// storage is an in-memory sumdb.Storage. It fails the test if a file's content changes, unless the
// test corrupted that file.
type storage struct {
	t testing.TB

	mu      sync.Mutex
	files   map[string][]byte
	damaged map[string]bool
	writes  int

	onRead func(name string) // if set, called before each read
}

func (s *storage) ReadFile(_ context.Context, name string) ([]byte, error) {
	if s.onRead != nil {
		s.onRead(name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	data, ok := s.files[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return bytes.Clone(data), nil
}

func (s *storage) WriteFile(_ context.Context, name string, data []byte, _ cacheapi.Options) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, ok := s.files[name]; ok && !bytes.Equal(old, data) && !s.damaged[name] {
		s.t.Errorf("WriteFile(%q) changes the file", name)
	}
	if _, err := target.Parse(name); err != nil {
		s.t.Errorf("WriteFile: %v", err)
	}
	s.files[name] = bytes.Clone(data)
	delete(s.damaged, name)
	s.writes++
	return nil
}

func (s *storage) snapshot() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.files)
}

// damage applies the change function to each file whose name contains the given substring, and
// returns the number of such files.
func (s *storage) damage(part string, change func([]byte) []byte) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, data := range s.files {
		if strings.Contains(name, part) {
			s.files[name] = change(bytes.Clone(data))
			s.damaged[name] = true
			n++
		}
	}
	return n
}

// heads is an in-memory sumdb.Heads.
type heads struct {
	mu   sync.Mutex
	msgs map[string][]byte
	err  error
}

func (h *heads) Head(db string) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return nil, h.err
	}
	if h.msgs[db] == nil {
		return nil, fs.ErrNotExist
	}
	return h.msgs[db], nil
}

func (h *heads) SetHead(db string, msg []byte) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.msgs[db] = msg
	return h.err
}

// rig is a DB with fake dependencies.
type rig struct {
	*sumdb.DB
	t       testing.TB
	db      *database
	remote  *remote
	storage *storage
	heads   *heads
	members sumdb.FetchFunc // passed as Config.FetchFromMembers by the next call to restart
}

func newRig(t testing.TB) *rig {
	t.Helper()
	db := newDatabase(t)
	r := &rig{
		t: t, db: db,
		remote:  &remote{db: db, counts: make(map[string]int)},
		storage: &storage{t: t, files: make(map[string][]byte), damaged: make(map[string]bool)},
		heads:   &heads{msgs: make(map[string][]byte)},
	}
	r.restart()
	return r
}

// restart replaces the DB with a new one that has the same storage and heads.
func (r *rig) restart() {
	r.t.Helper()
	spec, err := sumdb.ParseSpec(r.db.vkey)
	if err != nil {
		r.t.Fatal(err)
	}
	r.DB, err = sumdb.New(sumdb.Config{
		Spec: spec, Fetch: r.remote.Fetch, FetchFromMembers: r.members, Files: r.storage, Heads: r.heads,
		Logger: slog.New(slog.NewTextHandler(r.t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) lookup(i int) []byte {
	r.t.Helper()
	data, err := r.Lookup(r.t.Context(), mod(i), cacheapi.Options{})
	if err != nil {
		r.t.Fatalf("Lookup(%v): %v", mod(i), err)
	}
	return data
}

func (r *rig) tile(rest string) ([]byte, error) {
	r.t.Helper()
	t, err := target.ForSumdb(dbName, rest)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.Tile(r.t.Context(), t, cacheapi.Options{})
}

// checkStored checks that every stored tile matches the database's.
func (r *rig) checkStored() {
	r.t.Helper()
	for name, data := range r.storage.snapshot() {
		rest := strings.TrimPrefix(name, "sumdb/"+dbName+"/")
		want, err := r.db.get(rest)
		if strings.HasPrefix(rest, "tile/") && (err != nil || !bytes.Equal(data, want)) {
			r.t.Errorf("stored %s is not the database's (%v)", name, err)
		}
	}
}

// client implements xsumdb.ClientOps on top of a rig, for testing with the go command's own
// checksum client.
type client struct {
	*rig
	mu     sync.Mutex
	latest []byte
}

var errUncached = errors.New("not cached")

func (c *client) ReadRemote(path string) ([]byte, error) {
	t, err := target.ForSumdb(dbName, path[1:])
	if err != nil {
		return nil, err
	}
	if t.Kind == target.SumdbLookup {
		return c.Lookup(c.t.Context(), t.Module(), cacheapi.Options{})
	}
	return c.Tile(c.t.Context(), t, cacheapi.Options{})
}

func (c *client) ReadConfig(file string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if file == "key" {
		return []byte(c.db.vkey), nil
	}
	return c.latest, nil
}

func (c *client) WriteConfig(_ string, old, data []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !bytes.Equal(c.latest, old) {
		return xsumdb.ErrWriteConflict
	}
	c.latest = data
	return nil
}

func (c *client) ReadCache(string) ([]byte, error) { return nil, errUncached }
func (c *client) WriteCache(string, []byte)        {}
func (c *client) Log(msg string)                   { c.t.Log(msg) }
func (c *client) SecurityError(msg string)         { c.t.Error(msg) }
