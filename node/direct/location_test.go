package direct_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

const vanityLib = "go.example.com/lib"

// vanityHost returns a server that serves the module go.example.com/lib from the repository
// code.example.com/lib, which also contains a nested module and a second major version.
func vanityHost(t *testing.T) (*gitserver.Server, *gitserver.Repo) {
	t.Helper()
	s := gitserver.New(t)
	r := s.Repo("code.example.com/lib")
	s.Name(vanityLib, "code.example.com/lib")
	r.Commit(map[string]string{
		"go.mod": "module " + vanityLib + "\n", "sub/go.mod": "module " + vanityLib + "/sub\n", "v2/go.mod": "module " + vanityLib + "/v2\n", "pkg/a.go": "package a\n",
	}, "v1.0.0", "sub/v0.1.0", "v2.0.0")
	return s, r
}

// withServer returns an option that makes a Direct use s instead of the network. The
// option then passes the configuration to the given function for further changes.
func withServer(s *gitserver.Server, more func(*direct.Config)) func(*direct.Config) {
	return func(cfg *direct.Config) {
		cfg.Env, cfg.CAFile, cfg.Credentials = append(s.Env(), "PATH="+os.Getenv("PATH")), s.CAFile, nil
		more(cfg)
	}
}

func TestLastKnownRepositoryIsUsedWhileTheVanityHostIsDown(t *testing.T) {
	t.Parallel()
	s, r := vanityHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) { cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil)) }))
	mustFetch(t, d, vanityLib+"/sub/@v/v0.1.0.info")
	s.Down("go.example.com")
	r.Commit(map[string]string{"pkg/a.go": "package a // newer\n"}, "v1.1.0")
	for name, want := range map[string]string{
		"/@v/list": "v1.0.0\nv1.1.0\n", "/@v/v1.1.0.info": `"Version":"v1.1.0"`, "/@v/v1.1.0.zip": "PK", "/@v/main.info": `"Version":"v1.1.0"`,
		"/v2/@v/list": "v2.0.0\n", "/v2/@v/v2.0.0.mod": vanityLib + "/v2", "/sub/@v/v0.1.0.zip": "PK",
	} {
		if got := mustFetch(t, d, vanityLib+name); !strings.Contains(got, want) {
			t.Errorf("%s: got %.200q, want %q", name, got, want)
		}
	}
	if _, err := fetch(t, d, vanityLib+"/pkg/@v/list"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("a package: got %v, want NotFound", err)
	}
	if _, err := fetch(t, d, "go.example.com/other/@v/list"); cacheapi.ReasonOf(err).Absent() || err == nil {
		t.Errorf("a module that was never fetched: got %v, want an upstream failure", err)
	}
}

func TestLastKnownRepositoryIsUsedWhileTheVanityHostHangs(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	dir := t.TempDir()
	change := func(cfg *direct.Config) { cfg.Dir = dir }
	before, _ := newDirect(t, nil, withServer(s, change))
	mustFetch(t, before, vanityLib+"/@v/v1.0.0.info")
	s.Answer("go.example.com", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
		change(cfg)
		cfg.Silence = time.Millisecond
	}))
	if got := mustFetch(t, d, vanityLib+"/@v/list"); got != "v1.0.0\n" {
		t.Errorf("got %q", got)
	}
	if _, err := fetch(t, d, "go.example.com/other/@v/list"); cacheapi.ReasonOf(err) != cacheapi.Slow {
		t.Errorf("a module that was never fetched: got %v, want Slow", err)
	}
}

// peerConn is a fake gRPC connection that calls Place on a Direct.
type peerConn struct{ *direct.Direct }

func (n peerConn) Invoke(ctx context.Context, _ string, args, reply any, _ ...grpc.CallOption) error {
	resp, err := n.Place(ctx, args.(*ringmodv1.PlaceRequest))
	proto.Merge(reply.(*ringmodv1.PlaceResponse), resp)
	return err
}

func (peerConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.ErrUnsupported
}

func TestRepositoryLocationIsLearnedFromOtherNodes(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	peer, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, peer, vanityLib+"/@v/v1.0.0.info")
	s.Down("go.example.com")
	others := []grpc.ClientConnInterface{peerConn{direct.New(direct.Config{Dir: t.TempDir()})}, peerConn{peer}}
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) { cfg.Others = func() []grpc.ClientConnInterface { return others } }))
	if _, err := fetch(t, d, vanityLib+"/pkg/@v/list"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("a package: got %v, want NotFound", err)
	}
	others = nil
	if got := mustFetch(t, d, vanityLib+"/@v/list"); got != "v1.0.0\n" {
		t.Errorf("got %q from the record copied from a peer", got)
	}
}

func TestMovedCallbackRunsWhenTheVanityHostNamesAnotherRepository(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	var moves []string
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
		cfg.Moved = func(_ context.Context, root, before, now string) { moves = append(moves, root+" "+before+" "+now) }
	}))
	for _, name := range []string{"/@v/list", "/v2/@v/list", "/@v/v1.0.0.info"} {
		mustFetch(t, d, vanityLib+name)
	}
	s.Repo("code.example.com/fork").Commit(map[string]string{"go.mod": "module " + vanityLib + "\n"}, "v1.9.0")
	s.Name(vanityLib, "code.example.com/fork")
	mustFetch(t, d, vanityLib+"/@latest")
	if want := []string{vanityLib + " https://code.example.com/lib.git https://code.example.com/fork.git"}; !slices.Equal(moves, want) {
		t.Errorf("got %q, want %q", moves, want)
	}
}

func TestMovedCallbackRunsWhenTheGoImportTagDisappearsAndReturns(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	var moves []string
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
		cfg.Moved = func(_ context.Context, root, before, now string) { moves = append(moves, root+" "+before+" "+now) }
	}))
	mustFetch(t, d, vanityLib+"/@v/v1.0.0.info")
	s.Answer("go.example.com", html("<html><head><title>go.example.com is for sale</title></head></html>"))
	for _, path := range []string{vanityLib + "/pkg", vanityLib, vanityLib} {
		if _, err := fetch(t, d, path+"/@v/list"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Errorf("%s: got %v, want NotFound", path, err)
		}
	}
	s.Answer("go.example.com", nil)
	mustFetch(t, d, vanityLib+"/@v/list")
	mustFetch(t, d, vanityLib+"/@v/list")
	const repoURL = "https://code.example.com/lib.git"
	if want := []string{vanityLib + " " + repoURL + " ", vanityLib + " " + repoURL + " " + repoURL}; !slices.Equal(moves, want) {
		t.Errorf("got %q, want %q", moves, want)
	}
}

func TestRefsAreListedAtTheCurrentSpellingOfTheRepositoryURL(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	for url, same := range map[string]bool{
		"http://code.example.com/lib.git":         true,
		"http://code.example.com:3000/lib":        true,
		"ssh://git@code.example.com:2222/lib.git": true,
		"https://code.example.com:8443/lib.git":   false,
		"http://code.example.com/fork.git":        false,
		"http://other.example.com/lib.git":        false,
	} {
		if tags, err := d.Refs(t.Context(), vanityLib, url, cacheapi.Options{}); (tags["refs/tags/v1.0.0"] != "") != same {
			t.Errorf("%s: got %v, %v", url, tags, err)
		}
	}
}

func TestRefsAreListedAtTheNewURLIfTheRecordedOneFails(t *testing.T) {
	t.Parallel()
	const old = "https://code.example.com/lib.git"
	s, _ := vanityHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, d, vanityLib+"/@v/list")
	s.Answer("go.example.com", metaTag(vanityLib+" git https://code.example.com/lib"))
	s.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/lib.git/") {
			next = http.NotFoundHandler()
		}
		next.ServeHTTP(w, r)
	})
	if tags, err := d.Refs(t.Context(), vanityLib, old, cacheapi.Options{}); tags["refs/tags/v1.0.0"] == "" {
		t.Errorf("got %v, %v", tags, err)
	}
}
