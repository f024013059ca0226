package workday

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/sumdbtest"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	sumdbName = "sum.example.com"
	sumdbPath = "sumdb/" + sumdbName
)

// Source is a slow module proxy and checksum database, without a limit on concurrent requests. It has
// all modules of a day, including the private ones.
type Source struct {
	SumdbKey string // in GOSUMDB syntax

	day   Day
	sumdb http.Handler
}

// NewSource returns the source of a day. Its checksum database already has the jobs' dependencies.
func NewSource(ctx context.Context, d Day) (*Source, error) {
	log := sumdbtest.New(sumdbName, d.gosum)
	for i := range d.Modules() {
		if _, err := log.Lookup(ctx, module.Version{Path: d.dependency(i), Version: Version}); err != nil {
			return nil, err
		}
	}
	return &Source{SumdbKey: log.Key, day: d, sumdb: http.StripPrefix("/"+sumdbPath, sumdb.NewServer(log))}, nil
}

// ServeHTTP implements the GOPROXY protocol.
func (s *Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if work.Sleep(r.Context(), s.day.Latency) != nil {
		return
	}
	switch t, err := target.Parse(strings.TrimPrefix(r.URL.Path, "/")); {
	case err != nil:
		http.NotFound(w, r)
	case t.Kind == target.SumdbSupported:
		w.WriteHeader(http.StatusOK)
	case t.Kind.Sumdb():
		s.sumdb.ServeHTTP(w, r)
	case t.Path == HangingModule:
		<-r.Context().Done()
	default:
		s.serveFile(w, r, t)
	}
}

func (s *Source) serveFile(w http.ResponseWriter, r *http.Request, t target.Target) {
	data, err := s.day.content(t)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	var duration time.Duration
	switch t.Kind {
	case target.List:
		duration = s.day.ListTime
	case target.Zip:
		duration = s.day.ZipTime
	}
	// The delay precedes the header, because a small body that trickles would count as a stalled download.
	if work.Sleep(r.Context(), duration) == nil {
		w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		_, _ = w.Write(data)
	}
}

// files memoizes content, by the name of the target and the size of zips.
var files sync.Map

// content returns a module file. Every path directly below the two hosts is a module.
func (d Day) content(t target.Target) ([]byte, error) {
	switch host := path.Dir(t.Path); {
	case host != publicHost && host != PrivateHost:
		return nil, fs.ErrNotExist
	case t.Kind == target.List:
		return []byte(Version + "\n"), nil
	case t.Version != Version:
		return nil, fs.ErrNotExist
	}
	key := fmt.Sprint(t, " ", d.ZipSize)
	if data, ok := files.Load(key); ok {
		return data.([]byte), nil
	}
	m := upstreamtest.Module{
		Path: t.Path, Version: Version, Time: time.Date(2024, 1, 2, 3, 4, 5, 0, time.UTC), Pad: int64(d.ZipSize),
		Files: map[string]string{"go.mod": "module " + t.Path + "\n\ngo 1.24\n"},
	}
	data, err := m.File(path.Ext(t.String()))
	if err == nil {
		files.Store(key, data)
	}
	return data, err
}

// gosum returns the go.sum lines of a version.
func (d Day) gosum(modulePath, version string) ([]byte, error) {
	zip, zipErr := d.content(target.MustParse(modulePath + "/@v/" + version + ".zip"))
	mod, modErr := d.content(target.MustParse(modulePath + "/@v/" + version + ".mod"))
	if err := errors.Join(zipErr, modErr); err != nil {
		return nil, err
	}
	zipHash, zipErr := upstreamtest.HashZip(zip)
	modHash, modErr := upstreamtest.HashMod(mod)
	return fmt.Appendf(nil, "%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", modulePath, version, zipHash, modHash), errors.Join(zipErr, modErr)
}
