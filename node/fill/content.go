package fill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
)

// candidate is a .mod or zip that is about to be stored.
type candidate struct {
	*route.Supply

	target  target.Target
	sibling target.Target // the zip if target is the .mod, and the reverse
	hash    string
	goMod   []byte // the .mod itself, or the go.mod in the zip; nil for a zip without one
}

// findings is the evidence about a candidate, with the details for an error message.
type findings struct {
	content.Evidence

	recordOf target.Target // the file that Evidence.Record is about
	// The reasons why a part of the evidence is unknown.
	copiesErr, siblingErr, recordErr error
}

// checkContent refuses t, which has the hash h1 and comes from s, if the cluster has or had other
// content for its version. It gathers the evidence, and content.Accept decides. See candidate for goMod.
func (f *operation) checkContent(ctx context.Context, t target.Target, s *route.Supply, h1 string, goMod []byte) (err error) {
	if s.Object == nil && (s.Source == cacheapi.Archive || s.H1 != "") {
		if err := f.checkNotReplaced(ctx, t, h1); err != nil {
			return err
		}
	}
	switch {
	case s.H1 != "" || f.database(t) != nil: // f.check has compared h1 with the archive's hash or the checksum database
		return nil
	case s.Object != nil && (t.Kind == target.Info || !s.IsForwarded()): // the sending node has accepted it
		return nil
	case t.Kind == target.Info && f.options.Import != nil:
		return f.checkImportedInfo(ctx, t)
	case t.Kind == target.Info:
		if err := f.checkFetchedInfo(ctx, t, s); err != nil {
			return err
		}
		return f.checkFirstInfo(ctx, t, s)
	}
	c := candidate{Supply: s, target: t, hash: h1, goMod: goMod}
	if c.sibling, err = siblingOf(t); err != nil {
		return err
	}
	found := &findings{Evidence: content.Evidence{Kind: t.Kind, Origin: f.originOf(s), Hash: h1}}
	switch found.Origin {
	case content.Forwarded:
		found.Sibling = f.compareOwnSibling(ctx, c)
	case content.Imported:
		f.examineImported(ctx, c, found)
	default:
		f.examineFetched(ctx, c, found)
	}
	if verdict := content.Accept(found.Evidence); verdict != content.Accepted {
		return found.refusal(c, verdict)
	}
	return nil
}

func (f *operation) originOf(s *route.Supply) content.Origin {
	switch {
	case s.Object != nil:
		return content.Forwarded
	case f.options.Import != nil:
		return content.Imported
	case s.Source == cacheapi.Archive:
		return content.Archived
	}
	return content.Fetched
}

// examineFetched gathers the evidence about a file from upstream or the archive.
func (f *operation) examineFetched(ctx context.Context, c candidate, found *findings) {
	everywhere, fromUpstream := c.hash != f.expected && f.mayBeElsewhere(ctx, c.target), found.Origin == content.Fetched
	var others holdings
	switch {
	case everywhere:
		var err error
		others, err = f.searchBeforeStore(ctx, c.target)
		f.addCopies(found, c, others, err)
	case f.isFirstZip:
		op := queuing.From(ctx)
		op.Keep()
		op.BeginWait() // or else the source would seem to stall, and the zip would be copied from the other region
		rivals, err := f.awaitTurn(ctx, c.target, storeClaim)
		op.EndWait()
		f.addCopies(found, c, rivals, err)
	}
	if fromUpstream && content.Accept(found.Evidence) == content.ConflictsWithCopy {
		return // that copy is used instead, whatever its sibling contains
	}
	found.Sibling, found.siblingErr = f.compareSibling(ctx, c, others, everywhere && fromUpstream)
	if fromUpstream {
		f.findRecord(ctx, c, found)
	}
}

// examineImported gathers the evidence about a file from an import.
func (f *operation) examineImported(ctx context.Context, c candidate, found *findings) {
	others, err := f.holdings(ctx, true, c.target)
	f.addCopies(found, c, others, err)
	if len(found.Copies) > 0 || found.Concurrent || found.Unreachable {
		return // Accept needs no more evidence, and reading the sibling may require copying a zip
	}
	found.Sibling, found.siblingErr = f.compareSibling(ctx, c, others, true)
	f.findRecord(ctx, c, found)
}

// addCopies adds the result of a search for other nodes' copies of c to found.
func (f *operation) addCopies(found *findings, c candidate, others holdings, err error) {
	for _, h := range others {
		if h1 := h.files[c.target.Kind].GetCopy().GetH1(); h1 != "" {
			found.Copies = append(found.Copies, h1)
		}
	}
	found.Concurrent = isFirstCopyArriving(others, c) || f.IsPublishing(c.target) || f.IsPublishing(c.sibling)
	found.Unreachable, found.copiesErr = err != nil, err
}

// findRecord adds the recorded hashes to found, which must have the comparison with the sibling.
func (f *operation) findRecord(ctx context.Context, c candidate, found *findings) {
	if f.Records == nil {
		return
	}
	t, h1 := c.target, c.hash
	hashes, err := f.Records.Hashes(ctx, t)
	compared := found.Sibling == content.SiblingAgrees || found.Sibling == content.SiblingDiffers
	unrecorded := err == nil && len(hashes) == 0
	if unrecorded && !compared && c.goMod != nil {
		t = c.sibling
		if hashes, err = f.Records.Hashes(ctx, t); len(hashes) > 0 {
			h1, err = f.siblingHash(ctx, c, hashes)
		}
	}
	found.Record = content.Record{Hashes: hashes, Hash: h1, Unknown: err != nil}
	found.recordOf, found.recordErr = t, err
}

// errOtherCopy is wrapped by the error for fetched content that differs from another node's copy.
var errOtherCopy = errors.New("another node has other content")

func otherCopyError(cause error) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the version has changed upstream, and its cached copy cannot be read: try again", Err: errors.Join(cause, errOtherCopy)}
}

// refusal returns the error for a verdict. Mismatch and Broken become status 502. Busy becomes 503, and
// is used if the right content may be available later. A response that has begun is aborted instead.
func (found *findings) refusal(c candidate, verdict content.Verdict) error {
	switch verdict {
	case content.ConflictsWithCopy:
		cached := found.Copies[slices.IndexFunc(found.Copies, func(h1 string) bool { return h1 != c.hash })]
		err := &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "import", Text: "it has hash " + c.hash + ", but the cluster already has this version with hash " + cached}
		if found.Origin == content.Imported {
			return err
		}
		return otherCopyError(err)
	case content.ConflictsWithSibling:
		reason := cacheapi.Mismatch
		if c.Source == cacheapi.Archive { // a mismatch would mark the archived file as damaged
			reason = cacheapi.Broken
		}
		return &cacheapi.Error{Reason: reason, Source: c.Name, Text: "its go.mod differs from that of the cached " + c.sibling.String() +
			", so the version has changed: use a new version, or purge this one and lift the purge"}
	case content.ConflictsWithRecord:
		return found.recordConflict(c)
	case content.WriteInProgress:
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: fault.ErrConcurrent.Error() + ": run the import again", Err: fault.ErrConcurrent}
	case content.CopiesUnknown:
		return found.copiesErr
	case content.SiblingUnknown:
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: "cannot compare it with " + c.sibling.String() + ": " + found.siblingErr.Error(), Err: found.siblingErr}
	default:
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: fmt.Sprintf("cannot compare it with the recorded hash of %s: %v", found.recordOf, found.recordErr)}
	}
}

func (found *findings) recordConflict(c candidate) error {
	err, fix := &cacheapi.Error{Reason: cacheapi.Mismatch, Source: c.Name}, "restore or import the original"
	if unreachable := cmp.Or(found.copiesErr, found.siblingErr); unreachable != nil {
		err, fix = &cacheapi.Error{Reason: cacheapi.Busy, Err: unreachable}, "start the nodes that 'ringmod status' reports as down"
	}
	err.Text = fmt.Sprintf("the version has changed: its %s file has hash %s, but the cluster had %s; %s, or purge the version and lift the purge",
		path.Ext(found.recordOf.String()), found.Record.Hash, textfmt.List(found.Record.Hashes), fix)
	return err
}

// checkNotReplaced refuses the archive's content for t, which has the hash h1, if that was purged and replaced.
func (f *operation) checkNotReplaced(ctx context.Context, t target.Target, h1 string) error {
	usesRecords := t.Kind != target.Info && f.Records != nil && f.Cluster != nil
	if !usesRecords || f.database(t) != nil || !f.Cluster.WasPurged(t) {
		return nil
	}
	hashes, err := f.Records.Hashes(ctx, t)
	found := findings{recordOf: t, recordErr: err, Evidence: content.Evidence{
		Kind: t.Kind, Origin: content.Archived, Hash: h1, WasPurged: true, Record: content.Record{Hashes: hashes, Hash: h1, Unknown: err != nil},
	}}
	switch verdict := content.Accept(found.Evidence); verdict {
	case content.Accepted:
		return nil
	case content.ConflictsWithRecord:
		return &cacheapi.Error{Reason: cacheapi.Broken, Source: "archive", Text: "it has content that was purged and replaced: restore a newer copy of the archive, " +
			"or purge the version, lift the purge and add the version again"}
	default:
		return found.refusal(candidate{}, verdict)
	}
}

// checkFetchedInfo refuses a .info from a repository if the version's zip would be refused. It would
// otherwise go on describing the wrong commit after the original has been restored.
func (f *operation) checkFetchedInfo(ctx context.Context, info target.Target, s *route.Supply) error {
	zip, err := info.Sibling(target.Zip)
	if err != nil {
		return err
	}
	recordsDecide := f.Records != nil && f.Routes.Archive == nil
	if s.Name != "direct" || !recordsDecide || f.Files.Has(ctx, zip) {
		return nil
	}
	hashes, _ := f.Records.Hashes(ctx, zip) // the zip's own fill reports an error
	if len(hashes) == 0 {
		return nil
	}
	c := candidate{Supply: s, target: info, sibling: zip}
	others, unreachable := f.holdings(ctx, false, info)
	if others.have(target.Zip) { // a build must be able to use that copy
		return nil
	}
	h1, err := f.siblingHash(ctx, c, hashes)
	if err != nil || slices.Contains(hashes, h1) {
		return err
	}
	found := findings{recordOf: zip, copiesErr: unreachable, Evidence: content.Evidence{Record: content.Record{Hashes: hashes, Hash: h1}}}
	return found.recordConflict(c)
}

// checkFirstInfo refuses a .info from a repository if another region has stored one during its fetch. That one fixes the commit.
func (f *operation) checkFirstInfo(ctx context.Context, info target.Target, s *route.Supply) error {
	if s.Name != "direct" || !f.takesTurns(info) || f.others.have(target.Info) {
		return nil
	}
	if others, _ := f.searchBeforeStore(ctx, info); others.have(target.Info) {
		return otherCopyError(nil)
	}
	return nil
}

// checkImportedInfo refuses an imported .info if its zip will be refused because a node is down. Lists would
// otherwise name a version that cannot be downloaded.
func (f *operation) checkImportedInfo(ctx context.Context, info target.Target) error {
	t, err := info.Sibling(target.Zip)
	if err != nil {
		return err
	}
	copiesDecide := f.Cluster != nil && f.Routes.Archive == nil
	if !copiesDecide || f.Files.Has(ctx, t) {
		return nil
	}
	holdings, err := f.Cluster.Holdings(ctx, true, t)
	for _, files := range holdings {
		if files[0].GetCopy() != nil {
			return nil
		}
	}
	return err
}

// recordUnstored records the hash of a file that clients receive although it is not on disk, or not yet. The
// store reports all other files itself.
func (f *Fills) recordUnstored(t target.Target, p store.Proof) {
	needsRecord := p.H1 != "" && !p.Verified
	if f.Records != nil && needsRecord && f.Purged(t.String()) == nil {
		f.Records.Record(t, p.H1)
	}
}
