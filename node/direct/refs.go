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
	if !d.knows(ctx, path, url) {
		resp, err := d.Fetch(ctx, list)
		if err != nil {
			return nil, err
		}
		_ = resp.Body.Close() // from memory
	}
	if !d.knows(ctx, path, url) {
		return nil, &cache.Error{Reason: cache.Broken, Source: source, Text: "the module has moved to another repository or is not in a git repository"}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, askLimit, errLimit)
	defer cancel()
	d.origins.learn(path, url)
	var refs map[string]string
	_, err = d.politely(ctx, list, false, func() (_ *upstream.Response, err error) {
		refs, err = d.lsRemote(ctx, list, url)
		return nil, err
	})
	return refs, err
}

// knows reports whether our go command has found the repository at url for some module: it
// keeps its name beside the clone (cmd/go/internal/modfetch/codehost, WorkDir). A proxy
// could name any other, also one that only this node can reach.
func (d *Direct) knows(ctx context.Context, path, url string) bool {
	data, err := os.ReadFile(d.clone(ctx, path, url) + ".info")
	return err == nil && strings.TrimSpace(string(data)) == cloneKey+url
}

// lsRemote asks for the tags of a repository.
func (d *Direct) lsRemote(ctx context.Context, t target.Target, url string) (map[string]string, error) {
	v, err := d.equip(ctx, t)
	if err != nil {
		return nil, internal("preparing the git environment", err)
	}
	defer d.leave(ctx, v)
	out, complaints, err := d.execute(ctx, t, v, "git", "ls-remote", "--tags", "-q", "--", url)
	if ended, ok := errors.AsType[*cache.Error](err); ok {
		return nil, ended
	}
	if err != nil {
		return nil, d.classify(ctx, t, v, complaints)
	}
	return refsOf(out), nil
}

// refsOf reads lines of a hash and a ref. For an annotated tag there is a second one with
// the commit, whose ref ends in "^{}", and it is the commit that counts.
func refsOf(out []byte) map[string]string {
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
