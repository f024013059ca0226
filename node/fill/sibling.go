package fill

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/modbody"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
)

// siblingOf returns the zip of a .mod file, or the .mod file of a zip.
func siblingOf(t target.Target) (target.Target, error) {
	if t.Kind == target.Zip {
		return t.Sibling(target.Mod)
	}
	return t.Sibling(target.Zip)
}

// compareSibling compares c with the copy of its sibling on this node, on one of the others, or in the archive.
func (f *operation) compareSibling(ctx context.Context, c candidate, others holdings, useArchive bool) (content.Sibling, error) {
	stored, found, err := f.storedMod(ctx, c.sibling, others, useArchive)
	switch {
	case err != nil:
		return content.SiblingUnreadable, err
	case !found:
		return content.SiblingAbsent, nil
	case modhash.ModsAgree(c.goMod, stored), f.options.Import == nil && f.servesBoth(ctx, c.Supply, c.sibling, stored):
		return content.SiblingAgrees, nil
	}
	return content.SiblingDiffers, nil
}

// compareOwnSibling compares a file that another region or coordinator has fetched with this node's copy of its sibling.
// That node may have been unable to reach this one.
func (f *Fills) compareOwnSibling(ctx context.Context, c candidate) content.Sibling {
	own, err := f.Files.Open(ctx, c.sibling)
	if err != nil {
		return content.SiblingAbsent
	}
	if stored, _ := modbody.GoMod(c.sibling, own.Body); modhash.ModsAgree(c.goMod, stored) {
		return content.SiblingAgrees
	}
	// A node that has accepted both files has found that upstream serves this pair; see servesBoth.
	others, _ := f.holdings(ctx, false, c.target)
	for _, h := range others {
		file, sibling := h.files[c.target.Kind], h.files[c.sibling.Kind]
		if (file.GetFilling() || file.GetCopy().GetH1() == c.hash) && sibling.GetCopy().GetH1() == own.H1 {
			return content.SiblingAgrees
		}
	}
	return content.SiblingDiffers
}

// storedMod returns the go.mod in a copy of t, a candidate's sibling. found reports whether it has read a copy.
// data is nil if that is a zip without a go.mod.
func (f *operation) storedMod(ctx context.Context, t target.Target, others holdings, useArchive bool) (data []byte, found bool, err error) {
	read := func(obj *cacheapi.Object, err error) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		return modbody.GoMod(t, obj.Body)
	}
	if data, err := read(f.Files.Open(ctx, t)); err == nil {
		return data, true, nil
	}
	for _, h := range others {
		if !h.has(t.Kind) {
			continue
		}
		data, peekErr := read(f.Cluster.Peek(ctx, h.node, t))
		if peekErr == nil {
			return data, true, nil
		}
		if cacheapi.ReasonOf(peekErr) != cacheapi.NotCached { // or else it has just been evicted
			err = peekErr
		}
	}
	if err != nil || !useArchive || f.Routes.Archive == nil {
		return nil, false, err
	}
	obj, err := f.Routes.Archive.Open(ctx, t, f.options.Import != nil)
	data, err = read(obj, err)
	hasModHash := err == nil && t.Kind == target.Mod && obj.H1 != ""
	corruptMod := hasModHash && obj.H1 != modhash.Mod(data)
	corruptZip := errors.Is(err, zip.ErrFormat) || errors.Is(err, zip.ErrChecksum)
	damaged := errors.Is(err, writeonce.ErrDamaged) || corruptZip || corruptMod
	if damaged || errors.Is(err, fs.ErrNotExist) { // an import is the way to replace a damaged file
		return nil, false, nil
	}
	return data, data != nil, err
}

// servesBoth reports whether the source of s has sibling with the stored go.mod. Some repositories generate
// their .mod files, and their users have both hashes in go.sum.
func (f *operation) servesBoth(ctx context.Context, s *route.Supply, sibling target.Target, stored []byte) bool {
	if s.Source == cacheapi.Archive { // its copy prevails over that of a node
		return cacheapi.Discard(f.Routes.Archive.Open(ctx, sibling, true)) == nil
	}
	body, err := f.fetchSibling(ctx, s, sibling)
	if err != nil {
		return false
	}
	data, err := modbody.GoMod(sibling, body)
	return err == nil && bytes.Equal(data, stored)
}

func (f *operation) fetchSibling(ctx context.Context, s *route.Supply, sibling target.Target) (io.ReadCloser, error) {
	_ = s.Close()    // it holds one of the host's slots
	f.slot.Release() // the requests that hold the others may be waiting for it
	resp, err := f.Routes.Upstream.Fetch(ctx, sibling, upstream.Validators{}, f.options)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// siblingHash returns the hash that c's sibling has at c's source. For a .mod it first tries the go.mod in
// the zip, and otherwise it fetches the sibling.
func (f *operation) siblingHash(ctx context.Context, c candidate, recorded []string) (h1 string, _ error) {
	if c.sibling.Kind == target.Mod {
		if h1 = modhash.Mod(c.goMod); !slices.Contains(recorded, h1) {
			h1 = modhash.Mod(bytes.ReplaceAll(c.goMod, []byte("\r"), nil)) // see modhash.ModsAgree
		}
	} else if f.options.Import != nil {
		return "", errors.New("no node has that zip; run the import again once it is stored")
	}
	if f.options.Import != nil || slices.Contains(recorded, h1) {
		return h1, nil
	}
	body, err := f.fetchSibling(ctx, c.Supply, c.sibling)
	if err != nil {
		return "", err
	}
	if c.sibling.Kind == target.Mod { // see servesBoth
		data, err := modbody.GoMod(c.sibling, body)
		return modhash.Mod(data), err
	}
	defer body.Close()
	return modbody.WithZip(body, func(r io.ReaderAt, size int64) (string, error) {
		return f.Verifier.Zip(ctx, c.target.Module(), r, size, f.options)
	})
}
