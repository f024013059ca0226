package fill

import (
	"archive/zip"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/modfile"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/modbody"
	"github.com/ringmod/ringmod/node/route"
)

// This file fetches from upstream, and tells the source's record whether the content was right.

// lateRecordDelays are the pauses between lookups of a version that upstream has, but the checksum database does not yet.
var lateRecordDelays = []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 4 * time.Second}

const (
	// unrecordedFor is how long a version is not awaited again. It may be private, and never get a record.
	unrecordedFor = 10 * time.Minute
	maxUnrecorded = 1024
	// maxWrongSources limits the entries of the upstream list whose content one fill refuses.
	maxWrongSources = 8
)

// fetchUpstream fetches t from upstream and passes it to the use callback. If h1 is not empty, the
// content must have that hash. After wrong content, it tries the next source that the upstream list allows.
func (f *operation) fetchUpstream(ctx context.Context, t target.Target, h1 string, use func(*route.Supply) error) error {
	attempt := *f
	for wrong := 1; ; wrong++ {
		resp, err := attempt.openUpstream(ctx, t)
		if err != nil {
			return err
		}
		if resp.TagMoved {
			f.maySkipTurn = false // another region may have seen other refs
			f.reportMovedTag(ctx, t)
		}
		err = f.useResponse(t, resp, h1, use)
		switch {
		case err == nil:
			resp.Delivery.Accept()
			f.Jobs.Metrics.Supplied(t.Kind, route.FromUpstream)
			f.fetchPrivateSibling(ctx, t, resp.Source)
			return nil
		case !f.isWrongContent(err):
			return err
		case cacheapi.ReasonOf(err) == cacheapi.Mismatch && resp.Source == "direct" && f.options.VCS.Commit != "":
			// The stored content outranks the .info, and may be from the tag's present commit.
			f.options.VCS.Commit, f.maySkipTurn = "", false
			attempt.options.VCS.Commit, attempt.options.Revalidate = "", true
		case cacheapi.ReasonOf(err) == cacheapi.Mismatch && resp.Source == "direct" && !attempt.options.Revalidate:
			attempt.options.Revalidate = true // a moved tag may have been restored since the refs were read
		default:
			e := cacheapi.Details(err)
			if errors.Is(err, cacheapi.ErrWrongHash) {
				e.Text += " (" + e.Source + ")" // the database
			}
			e.Source = resp.Source
			if !resp.Delivery.Refuse(withFileName(e, t)) || wrong == maxWrongSources {
				return e
			}
			f.Log.WarnContext(ctx, "upstream sent wrong content, trying the next", "upstream", resp.Source, "key", t.String(), "err", e)
		}
		f.slot.Release()
	}
}

func (f *operation) useResponse(t target.Target, resp *upstream.Response, h1 string, use func(*route.Supply) error) error {
	defer resp.Body.Close()
	// A go-import tag can name any repository. Only the checksum database shows that everyone can read it.
	mayBePrivate := resp.Source == "direct" && f.database(t) != nil
	mayBeReplaced := f.expected != "" || f.isFirstZip || resp.TagMoved || f.mayHaveVerifiedCopy(t)
	return use(&route.Supply{
		Source: cacheapi.Upstream, Name: resp.Source, Size: resp.Size, Body: resp.Body, Close: resp.Body.Close, H1: h1,
		Suspect: resp.Delivery.IsSuspect() || mayBeReplaced || mayBePrivate,
	})
}

// isWrongContent reports whether err is the fault of the content, and not of its transfer or of the checksum database.
func (f *Fills) isWrongContent(err error) bool {
	e := cacheapi.Details(err)
	if e.Reason == cacheapi.Mismatch {
		return f.Database == nil || e.Source != f.Database.Name() || errors.Is(err, cacheapi.ErrWrongHash)
	}
	return e.Reason == cacheapi.Broken && e.Source == "" && e.MissingProof.Part == 0
}

// withFileName returns a copy of e that makes sense apart from the request.
func withFileName(e *cacheapi.Error, t target.Target) *cacheapi.Error {
	named := *e
	if !errors.Is(e, cacheapi.ErrWrongHash) { // that error names the version
		named.Text = t.Describe() + ": " + e.Text
	}
	return &named
}

// fetchPrivateSibling fetches the file that should accompany the private file t, which came from source.
func (f *operation) fetchPrivateSibling(ctx context.Context, t target.Target, source string) {
	switch {
	case f.Cluster == nil || !f.Files.IsPrivate(t):
	case t.Kind == target.Zip: // conflict detection compares copies of the same file, so it would miss a zip that disagrees with another node's .mod
		f.fillSibling(ctx, t, target.Mod)
	case t.Kind == target.Mod && source == "direct": // the clone has the .info too, which fixes the commit for the zip
		f.fillSibling(ctx, t, target.Info)
	}
}

// fillSibling starts the fill of another file of t's version, unless this node has it.
//
// A private .info follows its .mod in this way. Its fill takes a round trip to the other regions, and
// go mod download would wait for one after the other, whereas it requests .mod files concurrently.
func (f *operation) fillSibling(ctx context.Context, t target.Target, kind target.Kind) {
	if sibling, _ := t.Sibling(kind); !f.Files.Has(ctx, sibling) {
		f.Jobs.GoSubtask(ctx, sibling, func(ctx context.Context) error {
			return cacheapi.Discard(f.Get(context.WithoutCancel(ctx), cacheapi.Request{Target: sibling}))
		})
	}
}

// checkDatabase compares h1 with the version's record. A mirror can have a new tag some seconds
// before the checksum database, so it waits for a missing record.
func (f *operation) checkDatabase(ctx context.Context, db *sumdb.DB, t target.Target, s *route.Supply, h1 string) error {
	m := t.Module()
	gaveUp, _ := f.unrecorded.Get(m)
	mayBeLate := s.IsFetched() && !f.options.IsPrefetch() && time.Since(gaveUp) > unrecordedFor
	for n := 0; ; n++ {
		err := db.Check(ctx, m, t.Kind, h1, f.options)
		if !mayBeLate || cacheapi.Details(err).MissingProof.Part != cacheapi.ProofUnknownVersion {
			return err
		}
		if n == len(lateRecordDelays) {
			f.unrecorded.Add(m, time.Now())
			return err
		}
		if work.Sleep(ctx, lateRecordDelays[n]) != nil {
			return err
		}
	}
}

// checkNotEmpty refuses a proxy's zip without files if the version has a go.mod. No hash is known that could
// refuse it, so it would become the version's content. A commit without files has only the .mod that the go command makes up.
func (z *zipFill) checkNotEmpty(ctx context.Context, s *route.Supply) error {
	if isFromProxy := s.IsFetched() && s.Name != "direct"; !isFromProxy {
		return nil
	}
	files, err := zip.NewReader(z.file, z.written)
	if err != nil {
		return fault.Disk(err) // the zip has been validated
	}
	if slices.ContainsFunc(files.File, func(f *zip.File) bool { return !strings.HasSuffix(f.Name, "/") }) {
		return nil
	}
	mod, _ := z.target.Sibling(target.Mod)
	body, err := z.fills.fetchSibling(ctx, s, mod)
	if err == nil {
		data, err := modbody.GoMod(mod, body)
		if err == nil && string(data) == "module "+modfile.AutoQuote(mod.Path)+"\n" {
			return nil
		}
	}
	return &cacheapi.Error{Reason: cacheapi.Broken, Text: "the zip has no files, not even the version's go.mod"}
}
