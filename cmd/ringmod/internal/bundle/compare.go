package bundle

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/sumdb/dirhash"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// The likely causes of a hash that differs from go.sum.
const (
	causeDatabase = "the checksum database confirms the served file, so that line is wrong or the version was changed before it was recorded"
	causeChanged  = "the tag was probably moved, or the line was written with another proxy's copy"
	seeManual     = `; see "Modules that differ from go.sum" in docs/deploy/migration.md`
)

// filters lists how a file begins that git stores in place of the content, and what that means.
var filters = []struct{ prefix, cause string }{
	{"version https://git-lfs.github.com/spec/", "%s is a Git LFS pointer, and the line was probably written with git-lfs, which replaces it with the content"},
	{"\x00GITCRYPT\x00", "%s is encrypted with git-crypt, and the line was probably written by a git that decrypts it"},
}

// difference is a file whose hash is not the one in a go.sum.
type difference struct {
	served string
	sums   []modlist.Sum
	cause  string
}

func (d *difference) Error() string {
	lines := sliceutil.Map(d.sums, func(s modlist.Sum) string { return fmt.Sprintf("%s:%d has %s", s.File, s.Line, s.Hash) })
	return fmt.Sprintf("the cluster serves %s, but %s: %s%s", d.served, strings.Join(lines, " and "), d.cause, seeManual)
}

// warmAndCompare is like warm, but also compares the file with the hashes in sums. It returns nil if they agree.
func warmAndCompare(ctx context.Context, nodes objectGetter, t target.Target, sums []modlist.Sum) (size int64, _ *difference, err error) {
	if len(sums) == 0 {
		size, err = warm(ctx, nodes, t)
		return size, nil, err
	}
	obj, err := getStored(ctx, nodes, t)
	if err != nil {
		return 0, nil, err
	}
	defer obj.Body.Close()
	others := func(h1 string) []modlist.Sum {
		return sliceutil.Filter(sums, func(s modlist.Sum) bool { return s.Hash != h1 })
	}
	if isOnNode(obj) && len(others(obj.H1)) == 0 {
		return max(0, obj.Size), nil, nil
	}
	c, err := examine(t, obj.Body)
	if err != nil {
		return 0, nil, err
	}
	if len(others(c.h1)) == 0 {
		return c.size, nil, nil
	}
	d := &difference{served: c.h1, sums: others(c.h1), cause: causeChanged}
	if c.filtered != "" {
		d.cause = c.filtered
	} else if obj.Verified {
		d.cause = causeDatabase
	}
	return c.size, d, nil
}

// examined describes the content of a zip or go.mod.
type examined struct {
	h1       string
	size     int64
	filtered string // the cause from filters, if any file has one
}

func examine(t target.Target, body io.Reader) (examined, error) {
	if t.Kind == target.Mod {
		data, err := io.ReadAll(io.LimitReader(body, cacheapi.MaxText))
		return examined{h1: modhash.Mod(data), size: int64(len(data))}, err
	}
	file, size, err := sysfile.CopyToTemp(body)
	if err != nil {
		return examined{}, err
	}
	defer file.Close() //nolint:errcheck // temporary file
	archive, err := zip.NewReader(file, size)
	if err != nil {
		return examined{}, err
	}
	c, files, names := examined{size: size}, map[string]*zip.File{}, []string(nil)
	for _, f := range archive.File {
		files[f.Name], names = f, append(names, f.Name)
	}
	c.h1, err = dirhash.Hash1(names, func(name string) (io.ReadCloser, error) {
		content, err := files[name].Open()
		if err != nil {
			return nil, err
		}
		head, err := io.ReadAll(io.LimitReader(content, 64))
		i := slices.IndexFunc(filters, func(f struct{ prefix, cause string }) bool { return bytes.HasPrefix(head, []byte(f.prefix)) })
		if i >= 0 && c.filtered == "" {
			c.filtered = fmt.Sprintf(filters[i].cause, strings.TrimPrefix(name, t.Module().String()+"/"))
		}
		return struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(head), content), content}, err
	})
	return c, err
}
