package direct

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

// Refs returns what the tags of the git repository at url point to: commits by ref, such as
// "refs/tags/v1.0.0". It fetches none of them. path is a module that url is said to be
// of. A url that our go command has never come to by itself is not asked:
// the go command is made to look for the repository of path first, and when that is another
// one, the reason is Broken. Absence is that of the whole repository.
func (d *Direct) Refs(ctx context.Context, path, url string) (map[string]string, error) {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return nil, &cache.Error{Reason: cache.Malformed, Text: err.Error(), Err: err}
	}
	if !d.isDiscovered(ctx, path, url) {
		resp, err := d.Fetch(ctx, list)
		if err != nil {
			return nil, err
		}
		_ = resp.Body.Close() // from memory
	}
	if !d.isDiscovered(ctx, path, url) {
		return nil, &cache.Error{Reason: cache.Broken, Source: source, Text: "the module has moved to another repository or is not in a git repository"}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, queryTimeout, errTimeout)
	defer cancel()
	d.origins.record(path, url)
	var refs map[string]string
	_, err = d.withHostLimits(ctx, list, false, func() (_ *upstream.Response, err error) {
		refs, err = d.lsRemote(ctx, list, url)
		return nil, err
	})
	return refs, err
}

// knows reports whether our go command has found the repository at url for some module: it
// keeps its name beside the clone (cmd/go/internal/modfetch/codehost, WorkDir). A proxy
// could name any other, also one that only this node can reach.
func (d *Direct) isDiscovered(ctx context.Context, path, url string) bool {
	data, err := os.ReadFile(d.cloneDir(ctx, path, url) + ".info")
	return err == nil && strings.TrimSpace(string(data)) == cloneKey+url
}

// lsRemote asks for the tags of a repository.
func (d *Direct) lsRemote(ctx context.Context, t target.Target, url string) (map[string]string, error) {
	v, err := d.startVisit(ctx, t)
	if err != nil {
		return nil, internalError("preparing the git environment", err)
	}
	defer d.endVisit(ctx, v)
	out, stderr, err := d.execute(ctx, t, v, "git", "ls-remote", "--tags", "-q", "--", url)
	if aborted, ok := errors.AsType[*cache.Error](err); ok {
		return nil, aborted
	}
	if err != nil {
		return nil, d.classify(ctx, t, v, stderr)
	}
	return parseRefs(out), nil
}

// refsOf reads lines of a hash and a ref. For an annotated tag there is a second one with
// the commit, whose ref ends in "^{}", and it is the commit that counts.
func parseRefs(out []byte) map[string]string {
	refs := make(map[string]string)
	for line := range bytes.Lines(out) {
		hash, ref, ok := strings.Cut(strings.TrimSpace(string(line)), "\t")
		if !ok {
			continue
		}
		name, peeled := strings.CutSuffix(ref, "^{}")
		if _, known := refs[name]; peeled || !known {
			refs[name] = hash
		}
	}
	return refs
}
