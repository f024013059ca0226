package main

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
)

const (
	farDelay  = 200 * time.Millisecond // another continent
	nearDelay = 25 * time.Millisecond  // the next large city
)

// defaultSumDB is the default checksum database of both ringmod and the go command.
const defaultSumDB = "sum.golang.org"

// journey is a real project and a slow upstream that serves its dependencies.
type journey struct {
	*bench

	from  *remote
	main  project
	files []string // request paths of every file that go.mod and go.sum name
}

// travel fills the mirror with the dependencies of w and calls f with a journey over it.
func (b *bench) travel(ctx context.Context, w workload, delay time.Duration, f func(context.Context, *journey) ([]contest, error)) ([]contest, error) {
	m := &mirror{dir: b.mirror, proxy: b.proxy}
	j := &journey{bench: b, from: newRemote(m, delay)}
	defer j.from.Close()
	var err error
	if j.main, err = mainModule(ctx, m, w); err != nil {
		return nil, fmt.Errorf("%w: reading %s@%s: %w", errSkipped, w.path, w.version, err)
	}
	if err := j.stock(ctx); err != nil {
		return nil, fmt.Errorf("filling the mirror: %w", err)
	}
	return f(ctx, j)
}

// stock sets j.files and adds them and their checksum records to the mirror. Tiles are added when a
// run first requests them.
func (j *journey) stock(ctx context.Context) error {
	var lookups []string
	for line := range strings.Lines(string(j.main.sum)) {
		if f := strings.Fields(line); len(f) == 3 && strings.HasSuffix(f[1], "/go.mod") {
			v := module.Version{Path: f[0], Version: strings.TrimSuffix(f[1], "/go.mod")}
			j.files = append(j.files, filePath(v, ".mod"))
			lookups = append(lookups, "/sumdb/"+defaultSumDB+"/lookup"+strings.Replace(filePath(v, ""), "/@v/", "@", 1))
		}
	}
	if err := j.record(ctx, slices.Concat(j.files, lookups)); err != nil {
		return err
	}
	e, err := newErrand(ctx, j.from.mirror, j.main.mod)
	if err != nil {
		return err
	}
	j.files = slices.Concat(j.files, e.infos, e.zips)
	return j.record(ctx, j.files)
}

// record adds paths to the mirror.
func (j *journey) record(ctx context.Context, paths []string) error {
	lap := newLap(paths...)
	return together(ctx, 16, func(ctx context.Context, _ int) error {
		for path, ok := lap.next(); ok && ctx.Err() == nil; path, ok = lap.next() {
			body, status, err := j.from.mirror.open(ctx, path)
			if err != nil {
				return err
			}
			body.Close()
			if status != http.StatusOK {
				return fmt.Errorf("%s: status %d", path, status)
			}
		}
		return nil
	})
}

// mainModule reads the source code, go.mod and go.sum from the zip of w.
func mainModule(ctx context.Context, t *mirror, w workload) (project, error) {
	var p project
	body, status, err := t.open(ctx, "/"+w.path+"/@v/"+w.version+".zip")
	if err != nil {
		return p, err
	}
	defer body.Close()
	if status != http.StatusOK {
		return p, fmt.Errorf("the module proxy answers %d", status)
	}
	data, err := io.ReadAll(body)
	if err != nil {
		return p, err
	}
	files, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return p, err
	}
	if p.source, err = fs.Sub(files, w.path+"@"+w.version); err != nil {
		return p, err
	}
	if p.mod, err = fs.ReadFile(p.source, "go.mod"); err != nil {
		return p, err
	}
	p.sum, err = fs.ReadFile(p.source, "go.sum")
	return p, err
}

// The servers that launch can start.
var (
	directSide  = side{name: "direct"} // none: clients use the upstream
	nginxSide   = side{name: "nginx"}  // with proxy_cache
	ringmodSide = side{name: "ringmod"}
	clusterSide = side{name: "cluster"} // three nodes and a gateway
)

// launch starts the servers of a side with an empty cache. sumdb is a checksum database or "off".
func (j *journey) launch(ctx context.Context, s side, sumdb string) (fleet, error) {
	data, err := os.MkdirTemp(j.dir, "cold-")
	if err != nil {
		return nil, err
	}
	var p *process
	switch s.name {
	case directSide.name:
		return nil, nil
	case clusterSide.name:
		return j.startCluster(ctx, data, j.from.URL, sumdb, 3)
	case nginxSide.name:
		p, err = j.startNginx(ctx, data, cachingSite(j.from.Listener.Addr().String()))
	case goproxySide.name:
		p, err = j.startGoproxy(ctx, data, j.from.URL, sumdb)
	default:
		p, err = j.startRingmod(ctx, node{dataDir: data, upstream: j.from.URL, sumdb: sumdb, flags: s.flags})
	}
	return fleet{p}, err
}
