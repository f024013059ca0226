package bundle

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// earlierFiles has the files of the bundles in --since, by name. For a file that no checksum database
// covers, it has the SHA-256 of each copy, because a purge lets its content change.
type earlierFiles map[string][]string

// readEarlier returns the files of the bundles, and the newest tree head of each.
func readEarlier(bundles []string) (earlierFiles, [][]byte, error) {
	files, public := earlierFiles{}, map[string]bool{}
	heads := make([][]byte, len(bundles))
	for i, name := range bundles {
		opened, err := os.Open(name)
		if err != nil {
			return nil, nil, settings.Usagef("--since: %w", err)
		}
		err = walkBundle(opened, nil, func(f file) error {
			heads[i] = treelink.Newer(heads[i], f.head)
			if f.Kind.Sumdb() || public[f.Path] { // the proofs come first
				files[f.String()], public[f.Path] = nil, true
				return nil
			}
			digest, err := digestOf(f.content)
			files[f.String()] = append(files[f.String()], digest)
			if errors.Is(err, io.ErrUnexpectedEOF) {
				return errBundleTruncated
			}
			return err
		})
		_ = opened.Close()
		if err != nil {
			return nil, nil, settings.Usagef("--since %s: %w", name, err)
		}
	}
	return files, heads, nil
}

// unchanged returns the files that a new bundle of the targets omits.
func (e earlierFiles) unchanged(ctx context.Context, nodes objectGetter, targets []target.Target, parallel int) map[string]bool {
	skip := make(map[string]bool, len(e))
	for name := range e {
		skip[name] = true
	}
	var mu sync.Mutex
	work.Each(ctx, parallel, targets, func(t target.Target) {
		if e.mayHaveChanged(ctx, nodes, t) {
			mu.Lock()
			defer mu.Unlock()
			delete(skip, t.String())
		}
	})
	return skip
}

// mayHaveChanged reports whether the cluster has other content for t, or cannot tell.
func (e earlierFiles) mayHaveChanged(ctx context.Context, nodes objectGetter, t target.Target) bool {
	digests := e[t.String()]
	if len(digests) == 0 {
		return false
	}
	obj, err := nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill, Whole: true})
	if err != nil {
		return !cacheapi.ReasonOf(err).Missing()
	}
	defer obj.Body.Close()
	digest, err := digestOf(obj.Body)
	return err != nil || !slices.Contains(digests, digest)
}

func digestOf(r io.Reader) (string, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, r)
	return string(sum.Sum(nil)), err
}
