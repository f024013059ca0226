package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/writeonce"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// attempt is the state of one Publish call. It is kept across retries.
type attempt struct {
	*Publisher
	*version

	purgedAt     time.Time // time of the version's last purge or lift before the attempt began
	refresh      uint64    // sent as cacheapi.Request.Refresh, so that nodes ignore a cached 404
	writeStarted bool      // a write of the zip was started, and may have succeeded even if it returned an error
	created      bool
}

// run creates the version, and removes it again if it was purged meanwhile.
func (a *attempt) run(ctx context.Context) (*ringmodv1.PublishResponse, error) {
	unlock, err := a.locks.Lock(ctx, a.zip.String())
	if err != nil {
		return nil, ctx.Err()
	}
	defer unlock()
	a.refresh = refresh.Number()
	h1 := ""
	if a.checkPurged() == nil {
		h1, err = a.create(ctx)
	}
	if purged := a.checkPurged(); purged != nil {
		if err := a.remove(ctx); err != nil {
			return nil, err
		}
		return nil, purged
	}
	if err != nil {
		return nil, err
	}
	resp := &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT, H1: h1}
	switch {
	case h1 == a.h1 && a.created:
		resp.Outcome = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED
	case h1 == a.h1:
		resp.Outcome = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD
	}
	return resp, nil
}

// create writes the zip unless the version already exists, and adds any missing files. It returns
// the hash of the version's zip, which may differ from that of the upload.
func (a *attempt) create(ctx context.Context) (h1 string, err error) {
	h1, err = a.files.Hash(ctx, a.zip)
	damaged := errors.Is(err, writeonce.ErrDamaged)
	if err != nil && !damaged {
		return "", err
	}
	existing := a.existingFiles(ctx)
	_, hasInfo := existing[target.Info]
	if _, hasZip := existing[target.Zip]; h1 == "" && (hasZip || hasInfo && !damaged) {
		if h1, err = a.adopt(ctx); h1 != "" || err != nil {
			return h1, err
		}
	}
	if damaged {
		return "", &cacheapi.Error{Reason: cacheapi.Denied, Text: "the archive has a damaged zip of this version and no record of its hash: " +
			"restore " + a.zip.String() + " from a backup, or purge the version, lift the purge and publish again"}
	}
	if ours, _ := verify.Mod(a.zip, a.mod); h1 == "" && existing[target.Mod] != "" && existing[target.Mod] != ours {
		return "", &cacheapi.Error{Reason: cacheapi.Denied, Text: "this version has already been served with a different go.mod: publish a new version"}
	}
	published := time.Now()
	if h1 == "" || h1 == a.h1 {
		retried := a.writeStarted
		a.writeStarted = a.writeStarted || h1 == ""
		result, err := a.files.Put(ctx, writeonce.File{Target: a.zip, Content: a.content, H1: a.h1})
		a.created = a.created || result.Created || retried && result.H1 == a.h1
		if err != nil {
			return "", err
		}
		h1 = result.H1
		if !result.Modified.IsZero() {
			published = result.Modified
		}
	}
	return h1, a.complete(ctx, h1, existing, published)
}

// existingFiles returns, by kind, the hashes of those files of the version that already exist in
// the cluster, the archive or upstream.
func (a *attempt) existingFiles(ctx context.Context) map[target.Kind]string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var mu sync.Mutex
	hashes := map[target.Kind]string{}
	work.Each(ctx, len(kinds), kinds, func(kind target.Kind) {
		if obj, err := a.get(ctx, kind); err == nil {
			_ = obj.Body.Close()
			mu.Lock()
			defer mu.Unlock()
			hashes[kind] = obj.H1
		}
	})
	return hashes
}

var kinds = []target.Kind{target.Zip, target.Mod, target.Info}

func (a *attempt) file(kind target.Kind) target.Target {
	t, _ := a.zip.Sibling(kind) // cannot fail, because a.zip is valid
	return t
}

func (a *attempt) get(ctx context.Context, kind target.Kind) (*cacheapi.Object, error) {
	return a.cfg.Node.Get(ctx, cacheapi.Request{Target: a.file(kind), Whole: true, Refresh: a.refresh})
}

// adopt archives the existing files of a version that a node or upstream already has, and returns
// the zip's hash. If no source has the zip, it archives nothing and returns "".
func (a *attempt) adopt(ctx context.Context) (h1 string, err error) {
	for _, kind := range kinds {
		hash, err := a.archiveExisting(ctx, kind)
		switch {
		case errors.Is(err, errAbsent) && kind == target.Zip:
			return "", nil
		case err != nil && !errors.Is(err, errAbsent):
			return "", err
		case kind == target.Zip:
			h1 = hash
		}
	}
	return h1, nil
}

var errAbsent = errors.New("no source has the file")

// archiveExisting gets one of the version's files through the node, archives it if Config.Secure is
// set, and returns its hash. It returns errAbsent if no source has the file.
func (a *attempt) archiveExisting(ctx context.Context, kind target.Kind) (h1 string, err error) {
	obj, err := a.get(ctx, kind)
	if err != nil && cacheapi.ReasonOf(err).Absent() {
		return "", errAbsent
	}
	if err == nil {
		defer obj.Body.Close()
		h1 = obj.H1
		if a.cfg.Secure != nil {
			err = a.cfg.Secure(ctx, a.file(kind), obj)
		}
	}
	if err != nil {
		return "", fmt.Errorf("reading the existing version: %v", err) //nolint:errorlint // a wrapped *cacheapi.Error would not be retried
	}
	return h1, nil
}

// complete writes the .mod, the .info and the list entry for the archived zip, whose hash is h1.
func (a *attempt) complete(ctx context.Context, h1 string, existing map[target.Kind]string, published time.Time) error {
	for _, kind := range kinds[1:] {
		if _, ok := existing[kind]; ok && a.cfg.Secure != nil {
			if _, err := a.archiveExisting(ctx, kind); err != nil {
				return err
			}
			continue
		}
		file := writeonce.File{Target: a.file(kind), Cached: true}
		data := fmt.Appendf(nil, `{"Version":%q,"Time":%q,"Origin":{"VCS":%q}}`, a.zip.Version, published.UTC().Format(time.RFC3339), verify.Published)
		if kind == target.Mod {
			if data = a.goModOf(ctx, h1); data == nil {
				return nil // another publisher's zip is unreadable or has no go.mod; the result is a conflict anyway
			}
			file.H1, _ = verify.Mod(file.Target, data) // the goMod function has already validated the data
		}
		file.Content = archive.Bytes(data)
		if _, err := a.files.Put(ctx, file); err != nil {
			return err
		}
	}
	info, err := archive.Read(ctx, a.files.Store, a.file(target.Info).String(), maxText)
	if err != nil {
		return err
	}
	return archive.AddVersion(ctx, a.files.Store, a.Version, info)
}

// goModOf returns the go.mod in the zip whose hash is h1, or nil.
func (a *attempt) goModOf(ctx context.Context, h1 string) []byte {
	if h1 == a.h1 {
		return a.mod
	}
	theirs, err := a.get(ctx, target.Zip)
	if err != nil {
		return nil
	}
	defer theirs.Body.Close()
	content, ok := cacheapi.RandomAccess(theirs.Body)
	if !ok {
		return nil
	}
	mod, _ := modpack.GoMod(a.Version, content, theirs.Size)
	return mod
}

// checkPurged fails if the version is purged, or if its purge was lifted during the attempt.
func (a *attempt) checkPurged() error {
	err := a.cfg.Purges.CheckVersion(a.Version)
	if err == nil && !a.cfg.Purges.Ordered(a.Version).Equal(a.purgedAt) {
		err = &cacheapi.Error{Reason: cacheapi.Purged, Text: "the version was purged while it was being published"}
	}
	return err
}

// remove deletes a version that was purged while it was being written. If the purge has been lifted
// and someone else has published the version since, remove keeps it.
func (a *attempt) remove(ctx context.Context) error {
	if a.cfg.Purges.CheckVersion(a.Version) == nil {
		h1, err := a.files.Hash(ctx, a.zip)
		if err != nil && !errors.Is(err, writeonce.ErrDamaged) || h1 != "" && (h1 != a.h1 || !a.writeStarted) {
			return err
		}
	}
	for _, kind := range slices.Backward(kinds) {
		if err := a.files.Remove(ctx, a.file(kind).String()); err != nil {
			return err
		}
	}
	return archive.DropVersions(ctx, a.files.Store, a.Path, func(version string) bool {
		return version == a.zip.Version || a.cfg.Purges.CheckVersion(module.Version{Path: a.Path, Version: version}) != nil
	})
}
