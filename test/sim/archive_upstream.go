package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// Hosts of the modules in plans with an archive.
const (
	publicHost  = "public.example.com"  // the checksum database has every version
	privateHost = "private.example.com" // matched by --private
)

// A family is a group of modules, numbered from 0, that reach the cluster in the same way.
type family struct {
	prefix            string
	modules, versions int
	zipSize           int64
}

var (
	upstreamFamily  = family{publicHost + "/dep", 4, 3, 2 << 10}   // each module requires the next, to trigger readahead
	retiredFamily   = family{publicHost + "/old", 5, 3, 100 << 10} // only archived or imported, not upstream; larger than smallDisk in total
	taggedFamily    = family{privateHost + "/tag", 3, 3, 70 << 10} // private modules that upstream has, with tags that move
	publishedFamily = family{privateHost + "/lib", 3, 3, 2 << 10}
	importedFamily  = family{privateHost + "/bulk", 4, 6, 100 << 10} // more than twice smallDisk in total

	families = []family{upstreamFamily, retiredFamily, taggedFamily, publishedFamily, importedFamily}

	// Only plans with queries use these families.
	libraryFamily = family{publicHost + "/lib", 6, 4, 0}
	appFamily     = family{privateHost + "/app", 3, 2, 0} // each version requires the version of libraryFamily with the same numbers
)

func (f family) version(mod, n int) module.Version {
	return module.Version{Path: fmt.Sprint(f.prefix, mod), Version: versionOf(n)}
}

func (f family) all() (all []module.Version) {
	for i := range f.modules * f.versions {
		all = append(all, f.version(i/f.versions, i%f.versions))
	}
	return all
}

func isPrivate(path string) bool { return strings.HasPrefix(path, privateHost+"/") }

// filesOf returns the .info, .mod and .zip of a version.
func filesOf(m module.Version) (files []target.Target) {
	for _, ext := range []string{".info", ".mod", ".zip"} {
		files = append(files, target.MustParse(m.Path+"/@v/"+m.Version+ext))
	}
	return files
}

func listOf(path string) target.Target { return target.MustParse(path + "/@v/list") }

// A variant is one of the contents that a private version can have. Public versions have only
// variant 0, and all .info files count as variant 0.
type variant int

const (
	maxVariants         = 8
	corrupt     variant = -1 // content that matches no variant
)

// forFile returns the variant to record for t: 0 for an .info file, and otherwise v.
func (v variant) forFile(t target.Target) variant {
	if t.Kind == target.Info {
		return 0
	}
	return v
}

// content returns the bytes of file t in this variant.
func (v variant) content(t target.Target) []byte {
	once := sync.OnceValue(func() []byte {
		m := upstreamtest.Module{Path: t.Path, Version: t.Version, Time: infoTime}
		gomod := fmt.Appendf(nil, "module %s\n\ngo 1.16\n\n// %s variant %d\n", t.Path, t.Version, v)
		for _, f := range families {
			var n int
			if _, err := fmt.Sscanf(t.Path, f.prefix+"%d", &n); err != nil {
				continue
			}
			if m.Pad = f.zipSize; f == upstreamFamily && n+1 < f.modules {
				gomod = fmt.Appendf(gomod, "require %s%d %s\n", f.prefix, n+1, t.Version)
			}
		}
		if n, ok := strings.CutPrefix(t.Path, appFamily.prefix); ok {
			gomod = fmt.Appendf(gomod, "require %s%s %s\n", libraryFamily.prefix, n, t.Version)
		}
		m.Files = map[string]string{"go.mod": string(gomod)}
		name := t.String()
		data, err := m.File(name[strings.LastIndexByte(name, '.'):])
		if err != nil {
			panic(err)
		}
		return data
	})
	f, _ := contentCache.LoadOrStore(fmt.Sprint(t, " ", v), once)
	return f.(func() []byte)()
}

// variantOf returns the variant of t that data matches, or the constant corrupt if there is none.
func variantOf(t target.Target, data []byte) variant {
	if t.Kind == target.Info { // only the version is compared, because the gateway generates the .info of a published version
		var info struct{ Version string }
		if json.Unmarshal(data, &info) != nil || info.Version != t.Version {
			return corrupt
		}
		return 0
	}
	for v := range variant(maxVariants) {
		if bytes.Equal(data, v.content(t)) {
			return v
		}
	}
	return corrupt
}

// publicSum returns the checksum record of a version on publicHost.
func publicSum(m module.Version) ([]byte, error) {
	files := filesOf(m)
	gomod, err := upstreamtest.HashMod(variant(0).content(files[1]))
	if err != nil {
		return nil, err
	}
	zip, err := upstreamtest.HashZip(variant(0).content(files[2]))
	return fmt.Appendf(nil, "%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", m.Path, m.Version, zip, gomod), err
}

// ledgerSource is a member's upstream. It serves the ledger's current upstream contents, or the
// files that an import supplies.
type ledgerSource struct {
	*source

	ledger  *ledger
	bundles *upstream.Client // offline client that reads the files supplied by an import
}

// Fetch implements node.Source.
func (s ledgerSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if o.Import != nil {
		return s.bundles.Fetch(ctx, t, v, o)
	}
	if err := s.connect(ctx, moduleHost); err != nil {
		return nil, err
	}
	data, err := s.ledger.fetch(t)
	if err != nil {
		return nil, err
	}
	return &upstream.Response{Source: "upstream.test", Size: int64(len(data)), Body: io.NopCloser(bytes.NewReader(data))}, nil
}

// FetchSumdb implements daemon.Upstream.
func (s ledgerSource) FetchSumdb(ctx context.Context, t target.Target, at *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	if o.Import != nil {
		if resp, err := s.bundles.FetchSumdbFrom(ctx, t, at, o); !errors.Is(err, upstream.ErrNotBrought) {
			return resp, err
		}
	}
	return s.source.FetchSumdb(ctx, t, at, o)
}

// FetchSumdbFrom implements daemon.Upstream.
func (s ledgerSource) FetchSumdbFrom(ctx context.Context, t target.Target, at *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return s.FetchSumdb(ctx, t, at, o)
}

// fetch returns upstream's current response for t, and records a miss if upstream lacks t.
func (l *ledger) fetch(t target.Target) ([]byte, error) {
	var data []byte
	var failing bool
	l.record(func() {
		if failing = l.upstreamFaults.during(time.Now(), time.Now()); !failing {
			data = l.upstreamContent(t)
		}
	})
	switch {
	case failing:
		return nil, upstreamError(cacheapi.Broken, "answered 500")
	case data == nil:
		l.recordMiss(l.upstreamMisses, t.String())
		return nil, upstreamError(cacheapi.NotFound, "404")
	}
	return data, nil
}

func (l *ledger) upstreamContent(t target.Target) (data []byte) {
	if t.Kind.Immutable() {
		if s, ok := l.upstream.throughout(t, time.Now(), time.Now()); ok {
			return s.variant.content(t)
		}
		return nil
	}
	for n := range maxVersions {
		info := filesOf(module.Version{Path: t.Path, Version: versionOf(n)})[0]
		switch _, ok := l.upstream.throughout(info, time.Now(), time.Now()); {
		case ok && t.Kind == target.List:
			data = append(data, info.Version+"\n"...)
		case ok:
			data = variant(0).content(info)
		}
	}
	return data
}
