package direct_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

func metaTag(content string) http.HandlerFunc {
	return html(`<meta name="go-import" content="` + content + `">`)
}

func wantUnavailable(t *testing.T, d *direct.Direct, names ...string) {
	t.Helper()
	for _, name := range names {
		if data, err := fetch(t, d, name); err == nil || cacheapi.ReasonOf(err).Absent() {
			t.Errorf("%s: got %q, %v, want an upstream failure", name, data, err)
		}
	}
}

// polyglotHost returns a server that serves the module go.example.com/bind from a subdirectory of a
// repository. The repository's other directories are not modules under go.example.com.
func polyglotHost(t *testing.T) *gitserver.Server {
	t.Helper()
	s := gitserver.New(t)
	s.Repo("code.example.com/poly").Commit(map[string]string{
		"bind/go.mod": "module go.example.com/bind\n", "tools/f.go": "package foreign\n", "other/go.mod": "module example.com/other\n",
	}, "bind/v1.0.0", "tools/v1.0.0")
	s.Answer("go.example.com", metaTag("go.example.com/bind git https://code.example.com/poly.git bind"))
	return s
}

func TestSavedGoImportTagWithASubdirectoryIsNotUsedForSiblingPaths(t *testing.T) {
	t.Parallel()
	s := polyglotHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, d, "go.example.com/bind/@v/v1.0.0.zip")
	s.Down("go.example.com")
	mustFetch(t, d, "go.example.com/bind/@v/list")
	wantUnavailable(t, d, "go.example.com/tools/@latest", "go.example.com/binder/@v/list", "go.example.com/@v/list")
}

func TestModuleAndItsV2KeepSeparateSavedGoImportTags(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, d, vanityLib+"/@v/v1.0.0.info")
	s.Repo("code.example.com/next").Commit(map[string]string{"go.mod": "module " + vanityLib + "/v2\n"}, "v2.5.0")
	s.Answer("go.example.com", metaTag(vanityLib+"/v2 git https://code.example.com/next.git"))
	mustFetch(t, d, vanityLib+"/v2/@v/v2.5.0.info")
	s.Down("go.example.com")
	for path, want := range map[string]string{vanityLib: "v1.0.0\n", vanityLib + "/v2": "v2.5.0\n"} {
		if got := mustFetch(t, d, path+"/@v/list"); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestSavedHostWideGoImportTagIsNotUsedForUnfetchedPaths(t *testing.T) {
	t.Parallel()
	s := polyglotHost(t)
	s.Answer("go.example.com", metaTag("go.example.com git https://code.example.com/poly.git"))
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, d, "go.example.com/bind/@v/v1.0.0.info")
	s.Down("go.example.com")
	mustFetch(t, d, "go.example.com/bind/@v/list")
	wantUnavailable(t, d, "go.example.com/tools/@v/list")
}

func TestSavedGoImportTagIsNotUsedAfterAnotherNodeSawItChange(t *testing.T) {
	t.Parallel()
	for _, tag := range []string{"git https://code.example.com/fork.git", "mod https://proxy.example.com"} {
		t.Run(tag[:3], func(t *testing.T) {
			t.Parallel()
			s, _ := vanityHost(t)
			s.Repo("code.example.com/fork").Commit(map[string]string{"go.mod": "module " + vanityLib + "\n"}, "v1.9.0")
			s.Answer("proxy.example.com", http.NotFound)
			other, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
			d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
				cfg.Others = func() []grpc.ClientConnInterface { return []grpc.ClientConnInterface{peerConn{other}} }
			}))
			mustFetch(t, d, vanityLib+"/sub/@v/v0.1.0.info")
			s.Answer("go.example.com", metaTag(vanityLib+" "+tag))
			_, _ = fetch(t, other, vanityLib+"/@v/list") // only the other node sees the change
			s.Down("go.example.com")
			wantUnavailable(t, d, vanityLib+"/sub/@v/list")
			if tag[:3] == "mod" {
				wantUnavailable(t, d, vanityLib+"/@v/list")
			} else if got := mustFetch(t, d, vanityLib+"/@v/list"); got != "v1.9.0\n" {
				t.Errorf("got %q, want the versions of the new repository", got)
			}
		})
	}
}

// olderNode fakes a node of an older release. It responds to every Place request with a guessed
// repository root, not with a go-import tag.
type olderNode struct{ peerConn }

func (olderNode) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	resp := reply.(*ringmodv1.PlaceResponse)
	resp.Root, resp.Url = "go.example.com", "https://code.example.com/poly.git"
	return nil
}

func TestGuessedRepositoryRootIsUsedOnlyForModulesWithAMatchingGoMod(t *testing.T) {
	t.Parallel()
	for _, from := range []string{"record", "node"} {
		t.Run(from, func(t *testing.T) {
			t.Parallel()
			s := polyglotHost(t)
			s.Down("go.example.com")
			d, dir := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
				if from == "node" {
					cfg.Others = func() []grpc.ClientConnInterface { return []grpc.ClientConnInterface{olderNode{}} }
				}
			}))
			if from == "record" {
				file := filepath.Join(dir, "places", fmt.Sprintf("%x.json", sha256.Sum256([]byte("go.example.com"))))
				record := `{"Root":"go.example.com","URL":"https://code.example.com/poly.git","Subdir":""}`
				if err := errors.Join(os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(record), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			if got := mustFetch(t, d, "go.example.com/bind/@v/v1.0.0.mod"); !strings.Contains(got, "go.example.com/bind") {
				t.Errorf("got %q", got)
			}
			wantUnavailable(t, d, "go.example.com/tools/@v/v1.0.0.info", "go.example.com/other/@latest", "go.example.com/none/@v/list")
		})
	}
}

func TestNodesOfOlderReleasesGetNoRepositoryRootFromPlaceOrFromDisk(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	d, dir := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	mustFetch(t, d, vanityLib+"/@v/v1.0.0.info")
	if resp, err := d.Place(t.Context(), &ringmodv1.PlaceRequest{Path: vanityLib}); err != nil || resp.GetRoot() != "" {
		t.Errorf("got %v, %v, want no root", resp, err)
	}
	if files, _ := os.ReadDir(filepath.Join(dir, "places")); len(files) > 0 {
		t.Errorf("got records that an older release would read: %v", files)
	}
}
