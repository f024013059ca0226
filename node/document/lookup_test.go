package document

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// layout is a family of modules, as far as the cache knows it.
type layout struct {
	stored      map[string]string // the requirement of each stored PATH@VERSION, if it has one
	lists       map[string]string // the saved lists, by module
	listsAreNew bool              // they were fetched after the versions, not before
	ignored     []string          // requests that occur only as lookups of a stored module
	needed      []string          // requests on which a command may depend
}

var layouts = map[string]layout{
	"own version numbers, like gopls": {
		stored:  map[string]string{"golang.org/x/tools/gopls@v0.16.2": "golang.org/x/tools v0.22.1-0.20240829175637-39126e24d653", "golang.org/x/tools@v0.22.0": ""},
		lists:   map[string]string{"golang.org/x/tools": "v0.16.0\nv0.16.1\nv0.22.0\n"},
		ignored: []string{"golang.org/x/tools/@v/v0.16.2.info", "golang.org/x/@v/v0.16.2.info", "golang.org/@v/v0.16.2.info", "golang.org/x/@v/list", "golang.org/x/@latest"},
		needed:  []string{"golang.org/x/tools/@v/v0.16.1.info", "golang.org/x/tools/@v/v0.23.0.info", "golang.org/x/tools/@v/master.info", "golang.org/x/tools/gopls/@v/v0.17.0.info"},
	},
	"own version numbers, before the parent's list is saved": {
		stored:  map[string]string{"golang.org/x/tools/gopls@v0.16.2": "golang.org/x/tools v0.22.0", "golang.org/x/tools@v0.22.0": ""},
		ignored: []string{"golang.org/x/@v/v0.16.2.info"},
		needed:  []string{"golang.org/x/tools/@v/v0.16.2.info", "golang.org/x/tools/@v/list"},
	},
	"version numbers that collide, like the AWS SDK": {
		stored: map[string]string{
			"github.com/aws/aws-sdk-go-v2/service/s3@v1.58.0": "github.com/aws/aws-sdk-go-v2 v1.30.1", "github.com/aws/aws-sdk-go-v2/config@v1.27.0": "github.com/aws/aws-sdk-go-v2 v1.25.0",
			"github.com/aws/aws-sdk-go-v2@v1.30.1": "",
		},
		lists:       map[string]string{"github.com/aws/aws-sdk-go-v2": "v1.25.0\nv1.27.0\nv1.30.1\n"},
		listsAreNew: true,
		ignored: []string{
			"github.com/aws/aws-sdk-go-v2/service/@v/v1.58.0.info", "github.com/aws/aws-sdk-go-v2/@v/v1.58.0.info", "github.com/aws/aws-sdk-go-v2/service/@v/list",
			"github.com/aws/@v/v1.27.0.info", "github.com/aws/@v/list",
		},
		needed: []string{"github.com/aws/aws-sdk-go-v2/@v/v1.27.0.info", "github.com/aws/aws-sdk-go-v2/@v/v1.31.0.info", "github.com/aws/aws-sdk-go-v2/service/sts/@v/list"},
	},
	"released together, like OpenTelemetry": {
		stored:  map[string]string{"go.opentelemetry.io/otel/trace@v1.28.0": "go.opentelemetry.io/otel v1.28.0", "go.opentelemetry.io/otel@v1.27.0": ""},
		lists:   map[string]string{"go.opentelemetry.io/otel": "v1.27.0\n"},
		ignored: []string{"go.opentelemetry.io/@v/v1.28.0.info"},
		needed:  []string{"go.opentelemetry.io/otel/@v/v1.28.0.info"},
	},
	"released together without a requirement, after the list was saved": {
		stored: map[string]string{"example.org/kit/tool@v1.1.0": "example.org/kit v1.0.0", "example.org/kit@v1.0.0": ""},
		lists:  map[string]string{"example.org/kit": "v1.0.0\n"},
		needed: []string{"example.org/kit/@v/v1.1.0.info"},
	},
	"released together, with a parent that was never fetched": {
		stored: map[string]string{"go.opentelemetry.io/otel/trace@v1.28.0": "go.opentelemetry.io/otel v1.28.0"},
		needed: []string{"go.opentelemetry.io/otel/@v/v1.28.0.info", "go.opentelemetry.io/otel/@v/v1.27.0.info"},
	},
	"major version, like chi": {
		stored:  map[string]string{"github.com/go-chi/chi/v5@v5.1.0": "", "github.com/go-chi/chi@v1.5.5": ""},
		ignored: []string{"github.com/go-chi/chi/@v/v5.1.0.info", "github.com/go-chi/@v/v5.1.0.info"},
		needed:  []string{"github.com/go-chi/chi/@v/v1.5.4.info", "github.com/go-chi/chi/@v/v4.1.2+incompatible.info", "github.com/go-chi/chi/@v/list"},
	},
	"one commit of a repository, like genproto": {
		stored: map[string]string{
			"google.golang.org/genproto/googleapis/rpc@v0.0.0-20240701130421-f6361c86f094": "", "google.golang.org/genproto@v0.0.0-20230410155749-daa745c078e1": "",
		},
		lists:   map[string]string{"google.golang.org/genproto": ""},
		ignored: []string{"google.golang.org/genproto/googleapis/@v/v0.0.0-20240701130421-f6361c86f094.info"},
		needed:  []string{"google.golang.org/genproto/@v/v0.0.0-20240701130421-f6361c86f094.info"},
	},
}

func (l layout) documents(t *testing.T) *Documents {
	t.Helper()
	d := newDocuments(t, unreachableUpstream{}, nil)
	paths := sliceutil.Map(slices.Collect(maps.Keys(l.stored)), func(m string) string { return m[:strings.Index(m, "@")] })
	d.ModulesBelow = func(parent string) []string {
		return sliceutil.Filter(slices.Clone(paths), func(path string) bool { return strings.HasPrefix(path, parent+"/") })
	}
	d.IndexedBelow = func(parent string) bool { return len(d.ModulesBelow(parent)) > 0 }
	for m, requirement := range l.stored {
		path, version, _ := strings.Cut(m, "@")
		goMod := "module " + path + "\n"
		if requirement != "" {
			goMod += "require " + requirement + "\n"
		}
		storetest.Put(t, d.Files.Store, path+"/@v/"+version+".mod", goMod, "")
		storetest.Put(t, d.Files.Store, path+"/@v/"+version+".zip", "", "")
	}
	age := 3 * time.Hour
	if l.listsAreNew {
		age = time.Hour
	}
	time.Sleep(2 * time.Hour)
	for path, list := range l.lists {
		putDocument(t, d, path+"/@v/list", list, age)
	}
	return d
}

func TestOnlyLookupsThatTheGoCommandIgnoresSkipAThrottledSource(t *testing.T) {
	t.Parallel()
	const delay = 200 * time.Second
	throttled := func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
		queuing.From(ctx).MarkThrottled("mirror.test")
		if err := work.Sleep(ctx, delay); err != nil {
			return nil, err
		}
		return objectOf("response of the source"), nil
	}
	for name, l := range layouts {
		synctest.Test(t, func(t *testing.T) {
			d := l.documents(t)
			for _, file := range slices.Concat(l.ignored, l.needed) {
				ctx, _ := queuing.Start(t.Context(), 1, nil)
				start := time.Now()
				err := cacheapi.Discard(d.DespiteOutage(ctx, cacheapi.Request{Target: target.MustParse(file)}, throttled))
				waited, isNeeded := time.Since(start) >= delay, slices.Contains(l.needed, file)
				if waited != isNeeded || (err == nil) != isNeeded || cacheapi.ReasonOf(err).Absent() {
					t.Errorf("%s: %s: got %v after %v; want a wait: %v", name, file, err, time.Since(start), isNeeded)
				}
			}
			time.Sleep(time.Minute) // abandoned requests end
		})
	}
}
