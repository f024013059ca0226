package archive

import (
	"bytes"
	"context"
	"io"
	"iter"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// retainingService is a bucket in memory whose objects cannot be replaced.
type retainingService struct {
	objects.Service

	files map[string][]byte
}

func (s retainingService) Stat(_ context.Context, key string) (objects.Attrs, error) {
	if data, ok := s.files[key]; ok {
		return objects.Attrs{Key: key, Size: int64(len(data)), Version: "1"}, nil
	}
	return objects.Attrs{}, &objects.Error{Kind: objects.Absent}
}

func (s retainingService) Get(ctx context.Context, key string) (io.ReadCloser, objects.Attrs, error) {
	attrs, err := s.Stat(ctx, key)
	return io.NopCloser(bytes.NewReader(s.files[key])), attrs, err
}

func (s retainingService) Put(_ context.Context, key string, content *io.SectionReader, _ objects.PutOptions) (err error) {
	if _, ok := s.files[key]; ok {
		return &objects.Error{Kind: objects.Immutable}
	}
	s.files[key], err = io.ReadAll(content)
	return err
}

func (s retainingService) List(_ context.Context, prefix string) iter.Seq2[objects.Attrs, error] {
	return func(yield func(objects.Attrs, error) bool) {
		for key := range s.files {
			if strings.HasPrefix(key, prefix) && !yield(objects.Attrs{Key: key}, nil) {
				return
			}
		}
	}
}

func TestListsStayCurrentUnderARetentionPolicy(t *testing.T) {
	t.Parallel()
	s := retainingService{files: map[string][]byte{}}
	for _, v := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
		stem, info := "a.b/c/@v/"+v, []byte(`{"Version":"`+v+`"}`)
		s.files[stem+".info"], s.files[stem+".mod"], s.files[stem+".zip"] = info, []byte("module a.b/c"), nil
		if err := AddVersion(t.Context(), &bucket{service: s}, module.Version{Path: "a.b/c", Version: v}, info); err != nil {
			t.Fatalf("%s: %#v", v, err)
		}
		for _, name := range []string{"a.b/c/@v/list", "a.b/c/@latest"} {
			if got, err := Read(t.Context(), &bucket{service: s}, name, maxText); err != nil || !bytes.Contains(got, []byte(v)) {
				t.Errorf("%s after %s: %q, %v", name, v, got, err)
			}
		}
	}
}
