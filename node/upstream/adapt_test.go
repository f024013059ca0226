package upstream_test

import (
	"context"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

type oneFile string

func (f oneFile) Fetch(context.Context, target.Target) (*upstream.Response, error) {
	return &upstream.Response{Body: io.NopCloser(strings.NewReader(string(f))), Size: int64(len(f))}, nil
}

func (oneFile) Check(target.Target, string) error { return fs.ErrInvalid }

func TestBundleInAContextStillReplacesUpstream(t *testing.T) {
	t.Parallel()
	c, ctx, file := client(t, upstream.Config{List: "off"}), upstream.WithBundle(t.Context(), oneFile("abc")), target.MustParse("example.com/a/@v/v1.0.0.mod")
	if resp, err := c.Fetch(ctx, file, upstream.Validators{}); err != nil || resp.Size != 3 {
		t.Errorf("got %v, %v", resp, err)
	}
	if !upstream.HasProofs(ctx) || upstream.CheckBrought(ctx, file, "") == nil || upstream.HasBundle(upstream.WithoutBundle(ctx)) {
		t.Error("the context does not describe the bundle")
	}
}
