package archive

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"strings"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// immutableMark exists in a bucket that has refused to replace a list. Its stored lists and @latest files are outdated.
const immutableMark = ".ringmod-immutable"

// markImmutable returns err, unless it means that the store has refused to replace or remove a file.
func markImmutable(ctx context.Context, s Store, err error) error {
	if objects.KindOf(err) != objects.Immutable {
		return err
	}
	if _, err = s.Create(ctx, immutableMark, Bytes(nil)); objects.KindOf(err) == objects.Immutable {
		return nil
	}
	return err
}

// hasOutdatedLists reports whether the bucket has immutableMark. S3 never refuses, because it adds an object version.
func (b *bucket) hasOutdatedLists(ctx context.Context) (bool, error) {
	if !b.lenient && !b.immutable.Load() {
		if _, err := b.service.Stat(ctx, b.prefix+immutableMark); err == nil {
			b.immutable.Store(true)
		} else if !isAbsent(err) {
			return false, err
		}
	}
	return b.immutable.Load(), nil
}

// current returns stored, or replaces it with a list or @latest that is derived from the module's files.
func (b *bucket) current(ctx context.Context, stored *Object) (*Object, error) {
	t, _ := target.Parse(stored.Name)
	if t.Path == "" || t.Kind != target.List && t.Kind != target.Latest {
		return stored, nil
	}
	outdated, err := b.hasOutdatedLists(ctx)
	if !outdated && err == nil {
		return stored, nil
	}
	_ = stored.Body.Close()
	if err != nil {
		return nil, err
	}
	escaped, _, _ := strings.Cut(stored.Name, "/@")
	r := &rebuild{store: b, path: t.Path, prefix: escaped + "/@v/"}
	m := r.module(ctx)
	data := resolve.FormatList(m.List())
	if t.Kind == target.Latest {
		if data = m.Read(m.Latest(), resolve.Info); data == nil {
			r.err = cmp.Or(r.err, notExist(stored.Name))
		}
	}
	if r.err != nil {
		return nil, r.err
	}
	stored.Size, stored.Body = int64(len(data)), io.NopCloser(bytes.NewReader(data))
	return stored, nil
}
