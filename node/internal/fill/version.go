package fill

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/archivefile"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cluster finds files on the other nodes of all regions.
type Cluster interface {
	// Holdings returns each node's state of the given files of one version, in their order. If complete is set, it waits longer,
	// and also returns an error if a node that did not respond may have one of them.
	Holdings(ctx context.Context, complete bool, files ...target.Target) (map[string][]*ringmodv1.Holding, error)
	// IsPublishing reports whether this node is publishing the zip t.
	IsPublishing(t target.Target) bool
	// Peek opens a node's copy.
	Peek(ctx context.Context, node string, t target.Target) (*cache.Object, error)
}

// checkVersion keeps a version that no checksum database covers to one content. t has the hash h1, and is or contains goMod.
// An import fails unless it can be compared with the whole cluster. Other fills use the copies that they can reach.
func (f *Fills) checkVersion(ctx context.Context, t target.Target, s *route.Supply, h1 string, goMod []byte) error {
	importing := upstream.HasBundle(ctx)
	if s.Object != nil || s.H1 != "" || f.database(t) != nil { // another node, the archive or the database vouches for it
		return nil
	}
	if t.Kind == target.Info {
		return f.checkInfo(ctx, t)
	}
	sibling, err := t.Sibling(map[target.Kind]target.Kind{target.Mod: target.Zip, target.Zip: target.Mod}[t.Kind])
	if err != nil {
		return err
	}
	var holdings map[string][]*ringmodv1.Holding
	everywhere := importing || f.Files.IsPrivate(t) // the tags of private modules move; a public proxy's content does not
	if f.Cluster != nil && everywhere {
		holdings, err = f.Cluster.Holdings(ctx, importing, t, sibling)
	}
	if importing {
		if f.IsPublishing(t) || f.IsPublishing(sibling) {
			return concurrentError()
		}
		if known, conflict := compareHoldings(holdings, h1); known || conflict != nil {
			return conflict
		}
		if err != nil {
			return err
		}
	}
	stored, err := f.storedMod(ctx, sibling, holdings, everywhere && s.Source != cache.Archive)
	switch {
	case err != nil && importing:
		return &cache.Error{Reason: cache.Busy, Text: "cannot compare it with " + sibling.String() + ": " + err.Error(), Err: err}
	case modhash.ModsAgree(goMod, stored), !importing && f.servesBoth(ctx, s, sibling, stored):
		return nil
	}
	reason := cache.Mismatch
	if s.Source == cache.Archive { // a mismatch would mark the archived file as damaged
		reason = cache.Broken
	}
	return &cache.Error{Reason: reason, Source: s.Name, Text: "its go.mod differs from that of the cached " + sibling.String() +
		", so the version has changed: use a new version, or purge this one and lift the purge"}
}

// checkInfo refuses an imported .info whose zip would be refused for lack of a node, since lists would name the version.
func (f *Fills) checkInfo(ctx context.Context, info target.Target) error {
	t, err := info.Sibling(target.Zip)
	if err != nil || !upstream.HasBundle(ctx) || f.Cluster == nil || f.Routes.Archive != nil || f.Files.Has(ctx, t) {
		return err
	}
	holdings, err := f.Cluster.Holdings(ctx, true, t)
	for _, files := range holdings {
		if files[0].GetCopy() != nil {
			return nil
		}
	}
	return err
}

// IsPublishing is Cluster.IsPublishing, or false without a cluster.
func (f *Fills) IsPublishing(t target.Target) bool {
	return f.Cluster != nil && f.Cluster.IsPublishing(t)
}

func concurrentError() error {
	return &cache.Error{Reason: cache.Busy, Text: fault.ErrConcurrent.Error() + ": run the import again", Err: fault.ErrConcurrent}
}

// useAnyCopy passes a private file from a node of any region to use, and reports whether that succeeded.
// An imported file is not in its home region, and upstream may have other content.
func (f *Fills) useAnyCopy(ctx context.Context, t target.Target, use func(*route.Supply) error) bool {
	if f.Cluster == nil || !f.Files.IsPrivate(t) || t.Kind == target.Info {
		return false
	}
	holdings, _ := f.Cluster.Holdings(ctx, false, t)
	for node, files := range holdings {
		if files[0].GetCopy() == nil {
			continue
		}
		if obj, err := f.Cluster.Peek(ctx, node, t); err == nil {
			obj.Source = cache.Region
			err = use(route.NodeSupply(obj))
			if _ = obj.Body.Close(); err == nil {
				return true
			}
		}
	}
	return false
}

// compareHoldings reports whether a node has the first of two files, and fails if its hash is not h1 or a first copy of either is on its way.
func compareHoldings(holdings map[string][]*ringmodv1.Holding, h1 string) (known bool, _ error) {
	var stored, filling [2]bool
	for _, files := range holdings {
		if cached := files[0].GetCopy().GetH1(); cached != "" && cached != h1 {
			return false, &cache.Error{Reason: cache.Mismatch, Source: "import", Text: "it has hash " + h1 + ", but the cluster already has this version with hash " + cached}
		}
		for i := range stored {
			stored[i], filling[i] = stored[i] || files[i].GetCopy() != nil, filling[i] || files[i].GetFilling()
		}
	}
	if !stored[0] && (filling[0] || filling[1] && !stored[1]) {
		return false, concurrentError()
	}
	return stored[0], nil
}

// storedMod returns the go.mod in a copy of t, the second file of holdings. It returns nil if there is none.
func (f *Fills) storedMod(ctx context.Context, t target.Target, holdings map[string][]*ringmodv1.Holding, useArchive bool) (data []byte, err error) {
	ctx = store.Unused(ctx)
	read := func(obj *cache.Object, err error) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		return readMod(t, obj.Body)
	}
	if data, err := read(f.Files.Open(ctx, t)); err == nil {
		return data, nil
	}
	for node, files := range holdings {
		if files[1].GetCopy() == nil {
			continue
		}
		data, peekErr := read(f.Cluster.Peek(ctx, node, t))
		if peekErr == nil {
			return data, nil
		}
		if cache.ReasonOf(peekErr) != cache.NotCached { // or else it has just been evicted
			err = peekErr
		}
	}
	if err != nil || !useArchive || f.Routes.Archive == nil {
		return nil, err
	}
	obj, err := f.Routes.Archive.Open(ctx, t, upstream.HasBundle(ctx))
	data, err = read(obj, err)
	damaged := errors.Is(err, archivefile.ErrDamaged) || errors.Is(err, zip.ErrFormat) || errors.Is(err, zip.ErrChecksum) ||
		err == nil && t.Kind == target.Mod && obj.H1 != "" && obj.H1 != modhash.Mod(data)
	if damaged || errors.Is(err, fs.ErrNotExist) { // an import is the way to replace a damaged file
		return nil, nil
	}
	return data, err
}

// servesBoth reports whether the source of s has sibling with the stored go.mod. Some repositories generate
// their .mod files, and their users have both hashes in go.sum.
func (f *Fills) servesBoth(ctx context.Context, s *route.Supply, sibling target.Target, stored []byte) bool {
	if s.Source == cache.Archive { // its copy prevails over that of a node
		obj, err := f.Routes.Archive.Open(ctx, sibling, true)
		return err == nil && obj.Body.Close() == nil
	}
	if body, ok := s.Body.(io.Closer); ok { // it holds one of the host's slots
		_ = body.Close()
	}
	resp, err := f.Routes.Upstream.Fetch(ctx, sibling, upstream.Validators{})
	if err != nil {
		return false
	}
	data, err := readMod(sibling, resp.Body)
	return err == nil && bytes.Equal(data, stored)
}

// readMod returns the go.mod that body, a .mod or a zip, is or contains. It closes body.
func readMod(t target.Target, body io.ReadCloser) ([]byte, error) {
	defer body.Close()
	limited := io.LimitReader(body, upstream.Limit(t.Kind))
	if t.Kind == target.Mod {
		data, err := io.ReadAll(limited)
		if err != nil {
			return nil, err
		}
		return data, nil
	}
	file, err := sysfile.NewTemp()
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	size, err := io.Copy(file, limited)
	if err != nil {
		return nil, err
	}
	return modhash.ModInZip(t.Module(), file, size)
}
