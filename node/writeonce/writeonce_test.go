package writeonce

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

const ours, theirs, longer, damaged = "module a.b/c // 1\n", "module a.b/c // 2\n", "module a.b/c // 333\n", "<!DOCTYPE html><html></html>"

var mod = target.MustParse("a.b/c/@v/v1.0.0.mod")

// memoryStore is an archive in which each operation can fail for one name.
type memoryStore struct {
	archive.Store

	files       map[string]string
	unreadable  string
	truncated   string // its transfer ends early
	undeletable string
	unwritable  string
}

func (m memoryStore) Open(_ context.Context, name string) (*archive.Object, error) {
	if name == m.unreadable {
		return nil, fs.ErrPermission
	}
	if m.files[name] == "" {
		return nil, fs.ErrNotExist
	}
	obj := &archive.Object{Body: io.NopCloser(strings.NewReader(m.files[name]))}
	obj.Size = int64(len(m.files[name]))
	if name == m.truncated {
		obj.Size++
	}
	return obj, nil
}

func (m memoryStore) Create(_ context.Context, name string, content *io.SectionReader) (*archive.Info, error) {
	if name == m.unwritable {
		return nil, fs.ErrPermission
	}
	if old := m.files[name]; old != "" {
		return &archive.Info{Size: int64(len(old))}, nil
	}
	data, err := io.ReadAll(content)
	m.files[name] = string(data)
	return nil, err
}

func (m memoryStore) Update(_ context.Context, name string, change func([]byte) []byte) error {
	m.files[name] = string(change([]byte(m.files[name])))
	return nil
}

func (m memoryStore) Remove(_ context.Context, name string) error {
	if name == m.undeletable {
		return fs.ErrPermission
	}
	delete(m.files, name)
	return nil
}

// state is the content of the archived .mod file, and the content whose hash is recorded.
type state struct{ file, record string }

func (s state) files() map[string]string {
	if s.record != "" && s.record != damaged {
		s.record = hashOf(s.record) + "\n"
	}
	return map[string]string{mod.String(): s.file, recordName(mod.String()): s.record}
}

func hashOf(data string) string { return modhash.Mod([]byte(data)) }

func TestFirstWriterWinsUnlessAKnownHashProvesItWrong(t *testing.T) {
	t.Parallel()
	created, repaired := Result{Written: true, Created: true, H1: hashOf(ours)}, Result{Written: true, H1: hashOf(ours)}
	same, lost := Result{H1: hashOf(ours)}, Result{H1: hashOf(theirs)}
	for name, tt := range map[string]struct {
		file          File
		before, after state
		want          Result
	}{
		"new":                  {File{}, state{}, state{ours, ours}, created},
		"same":                 {File{}, state{ours, ours}, state{ours, ours}, same},
		"damaged record":       {File{}, state{ours, damaged}, state{ours, ours}, same},
		"other content":        {File{Cached: true}, state{theirs, ""}, state{theirs, theirs}, lost},
		"other record":         {File{Cached: true}, state{"", theirs}, state{"", theirs}, lost},
		"deleted file":         {File{}, state{"", ours}, state{ours, ours}, repaired},
		"overwritten file":     {File{}, state{theirs, ours}, state{ours, ours}, repaired},
		"damaged file":         {File{}, state{damaged, ours}, state{ours, ours}, repaired},
		"damaged but cached":   {File{Cached: true}, state{damaged, ""}, state{ours, ours}, repaired},
		"verified, new":        {File{Verified: true}, state{}, state{ours, ""}, created},
		"verified, other size": {File{Verified: true}, state{longer, ""}, state{ours, ""}, repaired},
		"verified, suspect":    {File{Verified: true, Suspect: true}, state{theirs, ""}, state{ours, ""}, repaired},
	} {
		files := tt.before.files()
		tt.file.Target, tt.file.Content, tt.file.H1 = mod, archive.Bytes([]byte(ours)), hashOf(ours)
		got, err := Files{Store: memoryStore{files: files}}.Put(t.Context(), tt.file)
		if err != nil || got != tt.want || !maps.Equal(files, tt.after.files()) {
			t.Errorf("%s: got %+v, %v, %q, want %+v, %q", name, got, err, files, tt.want, tt.after.files())
		}
	}
}

func TestUnknownContentIsNeitherReplacedNorReportedAsAbsent(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		before     state
		unreadable string
		want       error
	}{
		"damaged file":      {state{damaged, ""}, "", ErrDamaged},
		"unreadable file":   {state{theirs, ""}, mod.String(), fs.ErrPermission},
		"unreadable record": {state{"", theirs}, recordName(mod.String()), fs.ErrPermission},
	} {
		files := tt.before.files()
		f := Files{Store: memoryStore{files: files, unreadable: tt.unreadable}}
		_, err := f.Put(t.Context(), File{Target: mod, Content: archive.Bytes([]byte(ours)), H1: hashOf(ours)})
		if !errors.Is(err, tt.want) || !maps.Equal(files, tt.before.files()) {
			t.Errorf("%s: Put returned %v and left %q", name, err, files)
		}
		if _, err := f.Hash(t.Context(), mod); !errors.Is(err, tt.want) {
			t.Errorf("%s: Hash returned %v", name, err)
		}
	}
}

func TestRecordOrElseFileDeterminesTheHashUntilBothAreRemoved(t *testing.T) {
	t.Parallel()
	zip := target.MustParse("a.b/c/@v/v1.0.0.zip")
	for _, tt := range []struct {
		file  target.Target
		files map[string]string
	}{
		{mod, state{theirs, ours}.files()},
		{mod, state{ours, ""}.files()},
		{zip, map[string]string{recordName(zip.String()): hashOf(ours) + "\n"}},
	} {
		f := Files{Store: memoryStore{files: tt.files}}
		for _, want := range []string{hashOf(ours), ""} {
			if got, err := f.Hash(t.Context(), tt.file); got != want || err != nil {
				t.Errorf("%q: got %q, %v, want %q", tt.files, got, err, want)
			}
			if err := f.Remove(t.Context(), tt.file.String()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestRecordOfAConcurrentWriterStays(t *testing.T) {
	t.Parallel()
	before := state{theirs, theirs}
	files := before.files()
	if err := (Files{Store: memoryStore{files: files}}).record(t.Context(), mod, hashOf(ours)); err != nil || !maps.Equal(files, before.files()) {
		t.Errorf("got %q, %v", files, err)
	}
}

func TestOnlyTheOriginMarksAVersionAsPublished(t *testing.T) {
	t.Parallel()
	for info, want := range map[string]bool{`{"Origin":{"VCS":"` + verify.Published + `"}}`: true, `{"Origin":{"VCS":"git"}}`: false, "{}": false, "": false} {
		if got := IsPublished([]byte(info)); got != want {
			t.Errorf("%q: got %t, want %t", info, got, want)
		}
	}
}

func TestFailedWriteIsReportedAndLeavesNoRecord(t *testing.T) {
	t.Parallel()
	for _, name := range []string{mod.String(), recordName(mod.String())} {
		files := map[string]string{}
		got, err := Files{Store: memoryStore{files: files, unwritable: name}}.Put(t.Context(), File{Target: mod, Content: archive.Bytes([]byte(ours)), H1: hashOf(ours)})
		if !errors.Is(err, fs.ErrPermission) || got.Created != (name != mod.String()) || files[recordName(mod.String())] != "" {
			t.Errorf("%s: got %+v, %v, %q", name, got, err, files)
		}
	}
}

func TestFailedTransferIsNotDamage(t *testing.T) {
	t.Parallel()
	for _, file := range []target.Target{mod, target.MustParse("a.b/c/@v/v1.0.0.zip"), target.MustParse("a.b/c/@v/v1.0.0.info")} {
		name := file.String()
		for _, faulty := range []memoryStore{{}, {truncated: name}, {unreadable: name}} {
			faulty.files = map[string]string{name: damaged}
			_, err := Files{faulty, verify.New(1)}.Put(t.Context(), File{Target: file, Content: archive.Bytes([]byte(ours)), Cached: true})
			if read := faulty.truncated+faulty.unreadable == ""; (err == nil) != read || (faulty.files[name] == ours) != read {
				t.Errorf("%+v: got %v", faulty, err)
			}
		}
	}
}

func TestFileOutlivesItsRecordIfARemovalFails(t *testing.T) {
	t.Parallel()
	for _, name := range []string{mod.String(), recordName(mod.String())} {
		files := state{ours, ours}.files()
		if err := (Files{Store: memoryStore{files: files, undeletable: name}}).Remove(t.Context(), mod.String()); err == nil || files[mod.String()] != ours {
			t.Errorf("%s: got %v, %q", name, err, files)
		}
	}
}

// contestedStore is an archive in which another writer recreates each removed file.
type contestedStore struct{ memoryStore }

func (contestedStore) Remove(context.Context, string) error { return nil }

func TestRepairFailsIfAnotherWriterComesFirst(t *testing.T) {
	t.Parallel()
	f := Files{Store: contestedStore{memoryStore{files: state{theirs, ours}.files()}}}
	if got, err := f.Put(t.Context(), File{Target: mod, Content: archive.Bytes([]byte(ours)), H1: hashOf(ours)}); err == nil || got.Written {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestIntactZipWithoutARecordPrevailsOverACachedOne(t *testing.T) {
	t.Parallel()
	data, err := upstreamtest.Module{Path: mod.Path, Version: mod.Version}.File(".zip")
	h1, hashErr := upstreamtest.HashZip(data)
	if err := errors.Join(err, hashErr); err != nil {
		t.Fatal(err)
	}
	zip, _ := mod.Sibling(target.Zip)
	f := Files{memoryStore{files: map[string]string{zip.String(): string(data)}}, verify.New(1)}
	if got, err := f.Put(t.Context(), File{Target: zip, Content: archive.Bytes([]byte(ours)), H1: hashOf(ours), Cached: true}); err != nil || got != (Result{H1: h1}) {
		t.Errorf("got %+v, %v, want the hash %s", got, err, h1)
	}
}
