package fallback

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// fixedUpstream has the given files, and fails for those whose content is "error".
type fixedUpstream struct {
	upstream.Source

	files map[string]string
}

func (u fixedUpstream) Fetch(_ context.Context, t target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	data, ok := u.files[t.String()]
	switch {
	case !ok:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	case data == "error":
		return nil, &cacheapi.Error{Reason: cacheapi.Broken}
	}
	return &upstream.Response{Size: int64(len(data)), Body: cacheapi.NewBytesBody([]byte(data))}, nil
}

func (u fixedUpstream) FetchSumdb(ctx context.Context, t target.Target, _ *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return u.Fetch(ctx, t, upstream.Validators{}, o)
}

func TestAbsenceUpstreamIsPassedOnOnlyIfNoNodeIsLikelyToHaveTheFile(t *testing.T) {
	t.Parallel()
	parent, err := upstreamtest.Module{Path: "a.b/m", Version: "v1.0.0", Files: map[string]string{"dir/a.go": ""}}.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	const info, list = "a.b/m/dir/@v/v1.0.0.info", "a.b/m/dir/@v/list"
	for name, tt := range map[string]struct {
		file             string
		upstream         map[string]string
		archive, assumed bool
	}{
		"version":                    {file: "a.b/m/@v/v1.1.0.info"},
		"branch":                     {file: "a.b/m/@v/main.info", archive: true, assumed: true},
		"list":                       {file: "a.b/m/v2/@v/list", assumed: true},
		"list that may be archived":  {file: "a.b/m/v2/@v/list", archive: true},
		"list of a package":          {file: list, archive: true, assumed: true},
		"package":                    {file: info, assumed: true},
		"package with an empty list": {file: info, upstream: map[string]string{list: ""}, assumed: true},
		"download":                   {file: "a.b/m/dir/@v/v1.0.0.zip"},
		".mod of a package path":     {file: "a.b/m/dir/@v/v1.0.0.mod"},
		"@latest":                    {file: "a.b/m/v2/@latest", assumed: true},
		"@latest, with an archive":   {file: "a.b/m/v2/@latest", archive: true},
		"@latest of a listed module": {file: "a.b/m/dir/@latest", archive: true, upstream: map[string]string{list: "v0.1.0\n"}},
		"unreadable parent":          {file: info, upstream: map[string]string{"a.b/m/@v/v1.0.0.zip": "error"}},
		"listed module":              {file: info, upstream: map[string]string{list: "v0.1.0\n"}},
		"unknown list":               {file: info, upstream: map[string]string{list: "error"}},
		"module with a checksum":     {file: info, upstream: map[string]string{"sumdb/sum.test/lookup/a.b/m/dir@v1.0.0": ""}},
	} {
		files := map[string]string{"a.b/m/@v/list": "v1.0.0\n", "a.b/m/@v/v1.0.0.info": `{"Version":"v1.0.0"}`, "a.b/m/@v/v1.0.0.zip": string(parent)}
		maps.Copy(files, tt.upstream)
		c := &Cache{Upstream: fixedUpstream{files: files}, Specs: map[string]sumdb.Spec{"sum.test": {}}, State: fixedState{tt.archive}, Private: privacy.New("")}
		_, err := read(t, c, tt.file)
		want := map[bool]cacheapi.Reason{true: cacheapi.NotFound, false: cacheapi.Busy}[tt.assumed]
		if got := cacheapi.Details(err); got.Reason != want || got.Assumed != tt.assumed {
			t.Errorf("%s: got %#v, want %v", name, err, want)
		}
	}
}

type unknownState struct{ fixedState }

func (unknownState) Known() error { return errors.New("no node has responded yet") }

func TestNoModuleIsFetchedUntilThePrivatePatternsAreKnown(t *testing.T) {
	t.Parallel()
	const list = "a.b/m/@v/list"
	c := &Cache{Upstream: fixedUpstream{files: map[string]string{list: "v1.0.0\n"}}, State: unknownState{}, Private: privacy.New("")}
	if _, err := read(t, c, list); cacheapi.ReasonOf(err) != cacheapi.Busy {
		t.Errorf("got %v, want Busy", err)
	}
}

func TestInfoOfAnotherVersionIsRefused(t *testing.T) {
	t.Parallel()
	const info = "a.b/m/@v/v1.0.0.info"
	c := &Cache{Upstream: fixedUpstream{files: map[string]string{info: `{"Version":"v1.1.0"}`}}, State: fixedState{}, Private: privacy.New("")}
	if _, err := read(t, c, info); cacheapi.ReasonOf(err) != cacheapi.Broken {
		t.Errorf("got %v, want Broken", err)
	}
}
