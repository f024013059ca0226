package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/writeonce"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxVersions = 1000

// Versions lists the archived zips that match n, each as MODULE@VERSION. On failure it returns a gap.
func (k *Keeper) Versions(ctx context.Context, n modname.Name) ([]string, *ringmodv1.Gap) {
	prefix := n.Escaped() + "/"
	if !n.Below {
		prefix += "@v/"
	}
	found, _, err := k.matching(ctx, prefix, func(t target.Target) bool { return t.Kind == target.Zip && (n.Version == "" || t.Version == n.Version) })
	return found, gapOf(err)
}

func gapOf(err error) *ringmodv1.Gap {
	if err == nil {
		return nil
	}
	return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE, Detail: strings.ToValidUTF8(err.Error(), "?")}
}

// Matching returns up to 1000 versions that have an archived file with the given name or, if prefix
// is set, with a name that starts with it. The more result is true if the list was truncated.
func (k *Keeper) Matching(ctx context.Context, name string, prefix bool) (versions []string, more bool, err error) {
	return k.matching(ctx, name, func(t target.Target) bool { return prefix || t.String() == name })
}

// Published is like Matching, but only for versions from 'ringmod publish'. If it cannot check
// every version, it also returns a gap.
func (k *Keeper) Published(ctx context.Context, name string, prefix bool) (published []string, _ *ringmodv1.Gap) {
	versions, more, failure := k.Matching(ctx, name, prefix)
	if more {
		failure = fmt.Errorf("more than %d versions match", maxVersions)
	}
	ctx, cancel := context.WithTimeout(ctx, 3*quickTimeout)
	defer cancel()
	var mu sync.Mutex
	work.Each(ctx, 4*writers, versions, func(version string) {
		path, number, _ := strings.Cut(version, "@")
		t, err := target.ForVersion(module.Version{Path: path, Version: number}, target.Info)
		if err != nil {
			return
		}
		info, err := k.ReadText(ctx, t, time.Now(), false)
		mu.Lock()
		defer mu.Unlock()
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			failure = err
		} else if writeonce.IsPublished(info) {
			published = append(published, version)
		}
	})
	slices.Sort(published)
	return published, gapOf(cmp.Or(failure, ctx.Err()))
}

func (k *Keeper) matching(ctx context.Context, prefix string, match func(target.Target) bool) (versions []string, more bool, err error) {
	if reason, _ := k.reading.status(); reason != "" {
		return nil, false, unavailable(errDown(reason))
	}
	versions, err = retry(ctx, k, quickTimeout, quickAttempts, func(ctx context.Context) (found []string, _ error) {
		for file, err := range k.store.List(ctx, prefix, "") {
			if err != nil {
				return nil, err
			}
			t, err := target.Parse(file.Name)
			if err != nil || t.Version == "" || !match(t) || slices.Contains(found, t.Module().String()) {
				continue
			}
			if found = append(found, t.Module().String()); len(found) > maxVersions {
				break
			}
		}
		return found, nil
	}, nil)
	if err != nil {
		return nil, false, unavailable(err)
	}
	return versions[:min(len(versions), maxVersions)], len(versions) > maxVersions, nil
}
