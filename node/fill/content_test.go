package fill

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const ours, theirs = "module a.b/c // ours\n", "module a.b/c // theirs\n"

var (
	zipFile  = target.MustParse("a.b/c/@v/v1.0.0.zip")
	modFile  = target.MustParse("a.b/c/@v/v1.0.0.mod")
	infoFile = target.MustParse("a.b/c/@v/v1.0.0.info")
)

// files gives the content of each file as its go.mod.
type files map[target.Target]string

// contentOf returns the zip or .mod file with the given go.mod.
func contentOf(t target.Target, goMod string) (data []byte, h1 string) {
	if t != zipFile {
		return []byte(goMod), modhash.Mod([]byte(goMod))
	}
	var b bytes.Buffer // writes cannot fail
	w := zip.NewWriter(&b)
	f, _ := w.CreateHeader(&zip.FileHeader{Name: "a.b/c@v1.0.0/go.mod"})
	fmt.Fprint(f, goMod)
	_ = w.Close()
	h1, _ = upstreamtest.HashZip(b.Bytes())
	return b.Bytes(), h1
}

func (f files) open(t target.Target) (*cacheapi.Object, error) {
	if f[t] == "" {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	}
	data, h1 := contentOf(t, f[t])
	return &cacheapi.Object{H1: h1, Size: int64(len(data)), Body: cacheapi.NewBytesBody(data)}, nil
}

// world is a node's disk, one other node, the records, the archive and upstream. No checksum database covers the module.
type world struct {
	Cluster
	route.Archive

	own, other, recorded, archived, upstream files
	filling, publishing                      target.Target
	noRecordOf                               target.Target // only its record is unreadable
	public, purged, indexed                  bool
	nodeErr, peekErr, recordErr, archiveErr  error
}

func (w world) Holdings(_ context.Context, _ bool, targets ...target.Target) (map[string][]*ringmodv1.Holding, error) {
	return map[string][]*ringmodv1.Holding{"other": sliceutil.Map(targets, func(t target.Target) *ringmodv1.Holding {
		if obj, err := w.other.open(t); err == nil {
			return &ringmodv1.Holding{Copy: &ringmodv1.Copy{H1: obj.H1}}
		}
		return &ringmodv1.Holding{Filling: t == w.filling}
	})}, w.nodeErr
}

func (w world) Peek(_ context.Context, _ string, t target.Target) (*cacheapi.Object, error) {
	obj, err := w.other.open(t)
	return obj, cmp.Or(w.peekErr, err)
}

func (w world) Open(_ context.Context, t target.Target, _ bool) (*cacheapi.Object, error) {
	obj, err := w.archived.open(t)
	return obj, cmp.Or(w.archiveErr, err)
}

func (w world) Hashes(_ context.Context, t target.Target) ([]string, error) {
	if t == w.noRecordOf {
		return nil, io.ErrUnexpectedEOF
	}
	if obj, err := w.recorded.open(t); err == nil {
		return []string{obj.H1}, nil
	}
	return nil, w.recordErr
}

func (w world) Fetch(_ context.Context, t target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	obj, err := w.upstream.open(t)
	if err != nil {
		return nil, err
	}
	return &upstream.Response{Size: obj.Size, Body: obj.Body}, nil
}

func (w world) MayHaveUnreachableCopy(context.Context, target.Target) bool {
	return w.indexed && w.nodeErr != nil
}

func (world) Presence(context.Context, target.Target) ringmodv1.ArchivePresence { return 0 }

func (w world) IsPublishing(t target.Target) bool { return t == w.publishing }
func (w world) WasPurged(target.Target) bool      { return w.purged }
func (w world) Record(t target.Target, h1 string) { w.recorded[t] = h1 }
func (world) Offline() bool                       { return false }

func (w world) operation(t *testing.T) *operation {
	t.Helper()
	mem, log := storetest.NewDisk(t), slog.New(slog.DiscardHandler)
	for file, goMod := range w.own {
		data, h1 := contentOf(file, goMod)
		storetest.Put(t, mem, file.String(), string(data), h1)
	}
	running := jobs.New(1, refresh.New(), jobs.NewMetrics(nil), log)
	f := New(Config{
		Files:  &local.Files{Store: mem, Writes: local.NewWriteBehind(mem, log), Log: log},
		Routes: &route.Routes{Upstream: w, Jobs: running, Log: log},
		Jobs:   running, Verifier: verify.New(1), Cluster: w, Records: w, Log: log,
		IsDirect: func(string) bool { return false },
	})
	if !w.public {
		f.Files.Private = "a.b"
	}
	if w.archived != nil || w.archiveErr != nil {
		f.Routes.Archive = w
	}
	return f.newOperation(cacheapi.Options{})
}

const accepted, busy, broken, mismatch = "accepted", "busy", "upstream_broken", "checksum_mismatch"

func verdictOf(err error) string {
	if err == nil {
		return accepted
	}
	return cacheapi.ReasonOf(err).String()
}

func TestUnverifiedFileIsRefusedIfTheClusterHasOrHadOtherContent(t *testing.T) {
	t.Parallel()
	down := cacheapi.UnreachableCopy()
	same, otherZip, otherMod := files{zipFile: ours, modFile: ours}, files{zipFile: theirs}, files{modFile: theirs}
	for name, tt := range map[string]struct {
		file                                   target.Target
		world                                  world
		fetched, imported, archived, forwarded string
	}{
		"new version":                 {zipFile, world{}, accepted, accepted, accepted, accepted},
		"same content":                {zipFile, world{own: files{modFile: ours}, other: same, recorded: same, purged: true}, accepted, accepted, accepted, accepted},
		"same .mod here":              {zipFile, world{own: files{modFile: ours}}, accepted, accepted, accepted, accepted},
		"empty archive":               {zipFile, world{archived: files{}}, accepted, accepted, accepted, accepted},
		"damaged .mod in the archive": {zipFile, world{archiveErr: &route.DamagedError{}}, accepted, accepted, accepted, accepted},
		"other copy":                  {zipFile, world{other: otherZip}, busy, mismatch, accepted, accepted},
		"node down":                   {zipFile, world{nodeErr: down}, accepted, busy, accepted, accepted},
		"concurrent fill":             {zipFile, world{filling: zipFile}, accepted, busy, accepted, accepted},
		"concurrent .mod":             {zipFile, world{filling: modFile}, accepted, busy, accepted, accepted},
		"same zip, concurrent .mod":   {zipFile, world{other: files{zipFile: ours}, filling: modFile}, accepted, accepted, accepted, accepted},
		"zip during a publication":    {zipFile, world{publishing: zipFile}, accepted, busy, accepted, accepted},
		".mod during a publication":   {modFile, world{publishing: zipFile}, accepted, busy, accepted, accepted},

		"other .mod here":           {zipFile, world{own: otherMod, upstream: same}, mismatch, mismatch, broken, mismatch},
		"other zip here":            {modFile, world{own: otherZip, other: same}, mismatch, accepted, broken, mismatch},
		"other .mod on both nodes":  {zipFile, world{own: otherMod, other: otherMod}, mismatch, mismatch, broken, mismatch},
		"other .mod on a node":      {zipFile, world{other: otherMod}, mismatch, mismatch, broken, accepted},
		"other .mod in the archive": {zipFile, world{archived: otherMod}, mismatch, mismatch, accepted, accepted},
		"upstream serves this pair": {zipFile, world{own: otherMod, upstream: otherMod}, accepted, mismatch, broken, mismatch},
		"a node has this pair":      {zipFile, world{own: otherMod, other: files{zipFile: ours, modFile: theirs}}, mismatch, accepted, broken, accepted},
		"evicted .mod":              {zipFile, world{other: files{modFile: ours}, peekErr: &cacheapi.Error{Reason: cacheapi.NotCached}, archived: same}, accepted, accepted, accepted, accepted},
		"a node fills this pair":    {zipFile, world{own: otherMod, other: otherMod, filling: zipFile}, mismatch, busy, broken, accepted},
		"unreadable .mod":           {zipFile, world{other: otherMod, peekErr: down, archived: files{}}, accepted, busy, accepted, accepted},
		"archive down":              {zipFile, world{archiveErr: down}, accepted, busy, accepted, accepted},

		"other record":              {zipFile, world{recorded: otherZip}, mismatch, mismatch, accepted, accepted},
		"other record, public":      {zipFile, world{recorded: otherZip, public: true}, mismatch, mismatch, accepted, accepted},
		"other record, node down":   {zipFile, world{recorded: otherZip, nodeErr: down}, busy, busy, accepted, accepted},
		"unreadable record":         {zipFile, world{recordErr: down}, busy, busy, accepted, accepted},
		"same record of the .mod":   {zipFile, world{recorded: files{modFile: ours}}, accepted, accepted, accepted, accepted},
		"other record of the .mod":  {zipFile, world{recorded: otherMod, upstream: same}, mismatch, mismatch, accepted, accepted},
		"other record of the zip":   {modFile, world{recorded: otherZip, upstream: same}, mismatch, busy, accepted, accepted},
		"recorded zip is here":      {modFile, world{own: files{zipFile: ours}, recorded: files{zipFile: ours}}, accepted, accepted, accepted, accepted},
		"unreadable own record":     {zipFile, world{noRecordOf: zipFile}, busy, busy, accepted, accepted},
		"unreadable .mod record":    {zipFile, world{noRecordOf: modFile}, busy, busy, accepted, accepted},
		"recorded .mod is down":     {zipFile, world{recorded: otherMod, other: otherMod, peekErr: down, upstream: same}, busy, busy, accepted, accepted},
		"recorded pair upstream":    {zipFile, world{recorded: otherMod, upstream: otherMod}, accepted, mismatch, accepted, accepted},
		"recorded zip is gone":      {modFile, world{recorded: otherZip}, busy, busy, accepted, accepted},
		"same record of the zip":    {modFile, world{recorded: files{zipFile: ours}, upstream: same}, accepted, busy, accepted, accepted},
		".mod purged and replaced":  {modFile, world{recorded: otherMod, purged: true}, mismatch, mismatch, broken, accepted},
		"purged and replaced":       {zipFile, world{recorded: otherZip, purged: true}, mismatch, mismatch, broken, accepted},
		"purged, unreadable record": {zipFile, world{recordErr: down, purged: true}, busy, busy, busy, accepted},

		".info of the same zip":  {infoFile, world{recorded: same, upstream: same}, accepted, accepted, accepted, accepted},
		".info of a moved tag":   {infoFile, world{recorded: otherZip, upstream: same}, mismatch, accepted, accepted, accepted},
		".info, zip unknown":     {infoFile, world{recorded: otherZip}, "not_found", accepted, accepted, accepted},
		".info, zip may be down": {infoFile, world{recorded: otherZip, upstream: same, nodeErr: down}, busy, busy, accepted, accepted},
		".info, zip here":        {infoFile, world{recorded: otherZip, own: otherZip, nodeErr: down}, accepted, accepted, accepted, accepted},
		".info, zip on a node":   {infoFile, world{recorded: otherZip, other: otherZip, nodeErr: down}, accepted, accepted, accepted, accepted},
		".info, node down":       {infoFile, world{nodeErr: down}, accepted, busy, accepted, accepted},
		".info, archive decides": {infoFile, world{recorded: otherZip, archived: files{}, nodeErr: down}, accepted, accepted, accepted, accepted},
	} {
		for origin, want := range map[string]string{"direct": tt.fetched, "import": tt.imported, "archive": tt.archived, "region": tt.forwarded, "coordinator": tt.forwarded, "peer": accepted} {
			f, s := tt.world.operation(t), &route.Supply{Source: cacheapi.Upstream, Name: origin, Close: func() error { return nil }}
			switch origin {
			case "import":
				f.options.Import = &cacheapi.Import{}
			case "archive":
				s.Source, f.Routes.Archive = cacheapi.Archive, tt.world
			case "region":
				s = route.NodeSupply(&cacheapi.Object{Source: cacheapi.Region})
			case "coordinator":
				s = route.NodeSupply(&cacheapi.Object{Source: cacheapi.Upstream})
			case "peer":
				s = route.NodeSupply(&cacheapi.Object{Source: cacheapi.Peer})
			}
			_, h1 := contentOf(tt.file, ours)
			if err := f.checkContent(t.Context(), tt.file, s, h1, []byte(ours)); verdictOf(err) != want {
				t.Errorf("%s, from %s: got %s (%v), want %s", name, origin, verdictOf(err), err, want)
			}
		}
	}
}

func TestModFileIsComparedWithAStoredZipWithoutATemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	for stored, want := range map[string]string{ours: accepted, theirs: mismatch} {
		zip := files{zipFile: stored}
		f := world{own: zip, recorded: zip}.operation(t)
		s := &route.Supply{Source: cacheapi.Upstream, Close: func() error { return nil }}
		data, h1 := contentOf(modFile, ours)
		if err := f.checkContent(t.Context(), modFile, s, h1, data); verdictOf(err) != want {
			t.Errorf("with %q in the zip: got %s (%v), want %s", stored, verdictOf(err), err, want)
		}
	}
}

func TestFileMustHaveTheHashThatTheArchiveAndTheImportRequire(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ archived, imported, want string }{{"", "h1:a", accepted}, {"h1:a", "h1:a", accepted}, {"h1:b", "h1:a", mismatch}, {"", "h1:b", mismatch}} {
		f := world{}.operation(t)
		f.Database = &sumdb.DB{} // it must not be used for a private module
		f.options.Import = &cacheapi.Import{Check: (&route.Supply{H1: tt.imported}).Check}
		if proof, err := f.check(t.Context(), zipFile, &route.Supply{H1: tt.archived}, "h1:a"); verdictOf(err) != tt.want || proof.Verified {
			t.Errorf("%+v: got %+v, %v", tt, proof, err)
		}
	}
}

func TestStoredContentComesFirstAndAFileIsMissingOnlyIfNoPlaceMayHaveIt(t *testing.T) {
	t.Parallel()
	const notFound = "not_found"
	down, stored, moved := cacheapi.UnreachableCopy(), files{modFile: ours}, files{modFile: theirs}
	_, h1 := contentOf(modFile, ours)
	for name, tt := range map[string]struct {
		world world
		want  string
	}{
		"nowhere":                        {world{archived: files{}}, notFound},
		"node down, never stored":        {world{nodeErr: down}, notFound},
		"node down, indexed":             {world{nodeErr: down, indexed: true}, busy},
		"node down, recorded":            {world{nodeErr: down, recorded: stored}, busy},
		"node down, unreadable record":   {world{nodeErr: down, recordErr: down}, busy},
		"evicted":                        {world{recorded: stored}, notFound},
		"archive down":                   {world{public: true, archiveErr: io.EOF}, broken},
		"archive down, public upstream":  {world{public: true, archiveErr: io.EOF, upstream: moved}, theirs},
		"archive down, private upstream": {world{archiveErr: io.EOF, upstream: moved}, broken},
		"damaged in the archive":         {world{archiveErr: &route.DamagedError{H1: h1}, other: moved, upstream: moved}, mismatch},
		"archived":                       {world{archived: stored, other: moved, upstream: moved}, ours},
		"unreadable record of the .mod":  {world{public: true, other: stored, noRecordOf: modFile, upstream: moved}, ours},
		"unreadable record of the zip":   {world{public: true, other: stored, noRecordOf: zipFile, upstream: moved}, ours},
		"private copy, other node down":  {world{other: stored, nodeErr: down, upstream: moved}, ours},
		"private copy":                   {world{other: stored, upstream: moved}, ours},
		"imported public copy":           {world{public: true, other: stored, recorded: stored, upstream: moved}, ours},
		"only its zip is recorded":       {world{public: true, other: stored, recorded: files{zipFile: ours}, upstream: moved}, ours},
		"public copy, unreadable record": {world{public: true, other: stored, recordErr: down, upstream: moved}, ours},
	} {
		var got string
		err := tt.world.operation(t).fetchExternal(t.Context(), modFile, func(s *route.Supply) error {
			data, err := s.ReadAll(modFile)
			got = string(data)
			return cmp.Or(err, s.Check(modFile, modhash.Mod(data)))
		})
		if err != nil {
			got = verdictOf(err)
		}
		if got != tt.want {
			t.Errorf("%s: got %q (%v), want %q", name, got, err, tt.want)
		}
	}
}

func TestHashOfAnUnstoredFileIsRecordedUnlessItIsVerifiedOrPurged(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		proof  store.Proof
		purged error
		want   int
	}{
		{store.Proof{H1: "h1:a"}, nil, 1},
		{store.Proof{H1: "h1:a", Verified: true}, nil, 0},
		{store.Proof{H1: "h1:a"}, &cacheapi.Error{Reason: cacheapi.Purged}, 0},
		{store.Proof{}, nil, 0},
	} {
		w := world{recorded: files{}}
		f := w.operation(t)
		f.Purged = func(string) error { return tt.purged }
		f.recordUnstored(zipFile, tt.proof)
		if len(w.recorded) != tt.want {
			t.Errorf("%+v: recorded %v", tt, w.recorded)
		}
	}
}

func TestHashInTheArchiveOverrulesTheRecordUnlessTheVersionWasPurged(t *testing.T) {
	t.Parallel()
	_, h1 := contentOf(zipFile, ours)
	for purged, want := range map[bool]string{false: accepted, true: broken} {
		f := world{recorded: files{zipFile: theirs}, purged: purged}.operation(t)
		if err := f.checkContent(t.Context(), zipFile, &route.Supply{Source: cacheapi.Upstream, H1: h1}, h1, []byte(ours)); verdictOf(err) != want {
			t.Errorf("purged %t: got %v, want %s", purged, err, want)
		}
	}
}

// fixedArchive has the same content and recorded hash for every file.
type fixedArchive struct {
	route.Archive

	data []byte
	h1   string
}

func (a fixedArchive) Open(context.Context, target.Target, bool) (*cacheapi.Object, error) {
	return &cacheapi.Object{H1: a.h1, Body: cacheapi.NewBytesBody(a.data)}, nil
}

func TestArchivedSiblingBlocksAnImportUnlessItIsCorrupt(t *testing.T) {
	t.Parallel()
	otherZip, zipH1 := contentOf(zipFile, theirs)
	for name, tt := range map[string]struct {
		file    target.Target
		sibling fixedArchive
		want    string
	}{
		"intact zip":            {modFile, fixedArchive{data: otherZip, h1: zipH1}, mismatch},
		"truncated zip":         {modFile, fixedArchive{data: otherZip[:50]}, accepted},
		"zip with a wrong CRC":  {modFile, fixedArchive{data: bytes.ReplaceAll(otherZip, []byte("theirs"), []byte("Theirs"))}, accepted},
		".mod without a record": {zipFile, fixedArchive{data: []byte(theirs)}, mismatch},
		"overwritten .mod":      {zipFile, fixedArchive{data: []byte(theirs), h1: modhash.Mod([]byte(ours))}, accepted},
	} {
		f := world{}.operation(t)
		f.Routes.Archive, f.options.Import = tt.sibling, &cacheapi.Import{}
		if err := f.checkContent(t.Context(), tt.file, &route.Supply{Source: cacheapi.Upstream}, "h1:a", []byte(ours)); verdictOf(err) != tt.want {
			t.Errorf("%s: got %v, want %s", name, err, tt.want)
		}
	}
}

func TestRecordOfAPrivateModFileAlsoCoversItsInfoButNotItsZip(t *testing.T) {
	t.Parallel()
	f := world{recorded: files{modFile: ours}, nodeErr: io.EOF}.operation(t)
	for file, want := range map[target.Target]bool{modFile: true, infoFile: true, zipFile: false} {
		if got := f.mayHaveUnreachableCopy(t.Context(), file); got != want {
			t.Errorf("%s: got %t, want %t", file, got, want)
		}
	}
}

func TestRecordDecidesIfTheSiblingIsEvictedBeforeItIsRead(t *testing.T) {
	t.Parallel()
	_, h1 := contentOf(zipFile, ours)
	for recorded, accepted := range map[string]bool{ours: true, theirs: false} {
		mod := files{modFile: recorded}
		w := world{recorded: mod, other: mod, upstream: files{modFile: ours}, peekErr: &cacheapi.Error{Reason: cacheapi.NotCached}}
		supply := &route.Supply{Source: cacheapi.Upstream, Close: func() error { return nil }}
		err := w.operation(t).checkContent(t.Context(), zipFile, supply, h1, []byte(ours))
		if (err == nil) != accepted || (err != nil && cacheapi.ReasonOf(err) != cacheapi.Mismatch) {
			t.Errorf("with a record of %q: got %v, want accepted = %t", recorded, err, accepted)
		}
	}
}

func TestFileIsNotMissingWhileANodeFailsToSendItsCopy(t *testing.T) {
	t.Parallel()
	mod := files{modFile: theirs}
	for name, tt := range map[string]struct {
		peekErr, readErr error
		want             cacheapi.Reason
	}{
		"request fails":  {peekErr: io.EOF, want: cacheapi.Busy},
		"transfer fails": {readErr: io.ErrUnexpectedEOF, want: cacheapi.Busy},
		"just evicted":   {peekErr: &cacheapi.Error{Reason: cacheapi.NotCached}, want: cacheapi.NotFound},
	} {
		w := world{other: mod, recorded: mod, indexed: true, peekErr: tt.peekErr}
		err := w.operation(t).fetchExternal(t.Context(), modFile, func(*route.Supply) error { return tt.readErr })
		if cacheapi.ReasonOf(err) != tt.want {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}
