package bundle

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/target"
)

func TestWarmAcceptsOnlyValidFilesAndModuleVersionsAsArguments(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"list": "example.com/a v1.0.0\n", "app/go.mod": "module app\n", "bad": "example.com/a v1\n", "empty": ""} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, row := range []struct{ args, want, err string }{ // DIR is replaced by the temporary directory
		{args: "example.com/a@v1.0.0", want: "example.com/a@v1.0.0"},
		{args: "example.com/a v1.0.0 example.com/b@v1.0.0", want: "example.com/a@v1.0.0 example.com/b@v1.0.0"},
		{args: "https://github.com/acme/lib/releases/tag/v1.2.3", want: "github.com/acme/lib@v1.2.3"},
		{args: "go get example.com/a@latest", want: "?example.com/a@latest"},
		{args: "DIR/list example.com/b@main", want: "example.com/a@v1.0.0 ?example.com/b@main"},
		{args: "go install example.com/a/cmd/...@v1.0.0", want: "example.com/a/cmd@v1.0.0"},
		{args: "example.com/a/v2/cmd/x@v2.0.0", want: "?example.com/a/v2/cmd/x@v2.0.0"},
		{args: "example.com/a/cmd/x@v2.0.0", err: "did you mean"},
		{args: "-", want: "example.com/in@v1.0.0"},
		{args: "DIR/app"},
		{args: "DIR", err: "has no go.mod"},
		{args: "DIR/bad", err: "bad:1: "},
		{args: "DIR/empty", err: "empty: no module versions found"},
		{args: "no/such/file", err: "no such file"},
		{args: "go.mod.bak", err: "no such file"},
		{args: "example.com/a", err: "use MODULE@VERSION or MODULE@latest"},
		{args: "example.com/a@", err: "no version after @"},
		{args: "example.com/a@1.2.3", err: "did you mean example.com/a@v1.2.3?"},
		{args: "a@v1.0.0", err: "missing dot"},
	} {
		l, names, err := readList(strings.Fields(strings.ReplaceAll(row.args, "DIR", dir)), strings.NewReader("example.com/in v1.0.0"))
		if row.err != "" {
			if usage, ok := errors.AsType[*settings.UsageError](err); !ok || !strings.Contains(usage.Error(), row.err) {
				t.Errorf("%s: got %v, want %q", row.args, err, row.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", row.args, err)
			continue
		}
		var got []string
		for _, m := range l.Modules() {
			got = append(got, m.String())
		}
		for _, n := range append(l.Queries, names...) {
			if n.IsCanonical() {
				got = append(got, n.String())
			} else {
				got = append(got, "?"+n.String())
			}
		}
		if strings.Join(got, " ") != row.want {
			t.Errorf("%s: got %q, want %q", row.args, got, row.want)
		}
	}
}

func TestZipsAreInterleavedWithSmallFiles(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		"": "", "mod": "mod", "zip zip": "zip zip", "mod zip zip": "mod zip zip",
		"info mod info mod zip zip":         "info mod zip info mod zip",
		"info mod info mod zip zip zip zip": "info zip mod zip info zip mod zip",
	} {
		var targets []target.Target
		for kind := range strings.FieldsSeq(list) {
			target, err := target.Parse("example.com/a/@v/v1.0.0." + kind)
			if err != nil {
				t.Fatal(err)
			}
			targets = append(targets, target)
		}
		var got []string
		for _, item := range interleave(targets) {
			got = append(got, strings.TrimPrefix(item.String(), "example.com/a/@v/v1.0.0."))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %s, want %s", list, got, want)
		}
	}
}

func TestTreeSizeIsParsedOnlyFromAWellFormedLookupResponse(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int64{
		"7\nexample.com/a v1.0.0 h1:x=\n\ngo.sum database tree\n4711\n47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n\n— name sig\n": 4711,
		"7\nexample.com/a v1.0.0 h1:x=\n":  0,
		"7\n\ngo.sum database tree\n-5\nx": 0,
		"":                                 0,
	} {
		if got := treeSize([]byte(text)); got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
}

// fetchingNode is a node that has stored a file only once it has responded to a request for all of it.
type fetchingNode struct{ stored bool }

func (n *fetchingNode) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	n.stored = req.Whole
	return &cacheapi.Object{Source: cacheapi.Upstream, Body: io.NopCloser(strings.NewReader("module example.com/m\n"))}, nil
}

func TestWarmWaitsUntilTheNodeHasStoredAFile(t *testing.T) {
	t.Parallel()
	for _, sums := range [][]modlist.Sum{nil, {{Hash: modlist.EmptyModHash}}} {
		node := new(fetchingNode)
		if _, _, err := warmAndCompare(t.Context(), node, target.MustParse("example.com/m/@v/v1.0.0.mod"), sums); err != nil || !node.stored {
			t.Errorf("with %d hashes: got error %v and stored %t, want a stored file", len(sums), err, node.stored)
		}
	}
}
