package direct

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct/internal/clone"
)

// goFetch is a request that the go command serves on its own, in a module cache for one repository.
type goFetch struct {
	*request

	loc      location
	modCache *clone.Clone
}

// fetchWithGo serves a request for a module that is not in a git repository, or that only the go command can locate.
func (r *request) fetchWithGo(ctx context.Context, loc location) (*upstream.Response, error) {
	if err := r.admit(ctx, loc); err != nil {
		return nil, err
	}
	if err := r.checkRobots(ctx, loc); err != nil {
		return nil, err
	}
	modCache, err := r.clones.Acquire(r.repositoryKey(loc))
	if err != nil {
		return nil, err
	}
	// The go command never checks a tag again, so an old cache cannot be trusted with a version.
	tooOldForVersion := r.target.Kind.Immutable() && modCache.Created.Before(r.oldest(versionLifetime))
	if modCache.Created.Before(r.notBefore) || tooOldForVersion {
		modCache.Discard()
		modCache.Release()
		if modCache, err = r.clones.Acquire(r.repositoryKey(loc)); err != nil {
			return nil, err
		}
	}
	defer modCache.Release()
	resp, err := goFetch{r, loc, modCache}.respond(ctx)
	modCache.Measure()
	r.clones.Trim(0)
	if err == nil {
		return resp, nil
	}
	if err = r.explain(ctx, err); !cacheapi.ReasonOf(err).Absent() {
		modCache.Discard()
	}
	return nil, err
}

func (g goFetch) respond(ctx context.Context) (*upstream.Response, error) {
	t := g.target
	args := []string{"list", "-m", "-json", t.Path + "@" + cmp.Or(t.Version, "latest")}
	switch t.Kind {
	case target.List:
		return g.versionList(ctx)
	case target.Zip:
		args = []string{"mod", "download", "-json", t.Module().String()}
	}
	f, err := g.goCommand(ctx, args...)
	switch {
	case err != nil:
		return nil, err
	case t.Kind.Immutable() && f.Version != t.Version:
		return nil, notFound("the canonical version is " + f.Version)
	case t.Kind == target.Mod:
		data, err := os.ReadFile(f.GoMod)
		return bytesResponse(data), err
	case t.Kind == target.Zip:
		return g.zipResponse(func(w io.Writer) error {
			zip, err := os.Open(f.Zip)
			if err != nil {
				return err
			}
			_, err = io.Copy(w, zip)
			return errors.Join(err, zip.Close())
		})
	}
	return f.response()
}

func (g goFetch) versionList(ctx context.Context) (*upstream.Response, error) {
	f, err := g.goCommand(ctx, "list", "-m", "-json", "-versions", "-retracted", g.target.Path)
	if err == nil && len(f.Versions) == 0 { // the go command also returns an empty list for a directory that is not a module
		_, err = g.goCommand(ctx, "list", "-m", "-json", g.target.Path+"@latest")
	}
	if err != nil {
		return nil, err
	}
	return listResponse(f.Versions), nil
}

// goCommand runs the go command with the module's credentials, as one request to the repository's host.
func (g goFetch) goCommand(ctx context.Context, args ...string) (f *moduleInfo, err error) {
	err = g.withCredentials(ctx, g.target.Path, func(e credentials.Entry) error {
		v, err := g.startVisit(ctx, e, "", g.logins(ctx, e, true))
		if err != nil {
			return err
		}
		defer g.endVisit(ctx, v)
		return g.withHost(ctx, g.loc.hostname(), g.loc.URL, g.target.Kind == target.Zip, func() error {
			if env := append(v.env, "GOMODCACHE="+g.modCache.Dir); g.private {
				f, err = g.runGo(ctx, env, args...)
			} else {
				f, err = g.runPublicGo(ctx, v, env, args...)
			}
			exit, failed := errors.AsType[*command.ExitError](err)
			if !failed {
				return err
			}
			output := v.scrub(exit.Stderr)
			// The client chooses the query, which could resemble an error message.
			verdict := matchGoVerdict(strings.ReplaceAll(output, g.target.Path+"@"+g.target.Version, ""))
			return &hostError{verdict: verdict, output: output, url: g.loc.URL, hasLogin: v.hadLogin(), discovery: strings.Contains(output, "go-get=1")}
		})
	})
	return f, err
}
