package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/source/sumdb"
)

var errNoTile = errors.New("the gateway lacks a tile")

// checkTree checks that the checksum tree that the go command remembers can be linked to the
// gateway's. The go command requires that proof before it accepts a lookup.
func (c *checker) checkTree(ctx context.Context) {
	const subject = "checksum tree"
	spec, err := sumdb.ParseSpec(cmp.Or(c.GoEnv["GOSUMDB"], c.database()))
	throughProxy := err == nil && !spec.Off() && !spec.Direct
	i := slices.IndexFunc(c.gateways, func(g *gateway) bool { return g.servesSumdb })
	trees := goenv.SumdbDir(c.GoEnv["GOPATH"])
	if !throughProxy || i < 0 || trees == "" {
		return
	}
	treeDir := filepath.Join(trees, spec.Name)
	remembered, err := os.ReadFile(filepath.Join(treeDir, "latest"))
	if errors.Is(err, os.ErrNotExist) || (err == nil && len(remembered) == 0) {
		return
	}
	p := treeProof{checker: c, gateway: c.gateways[i], spec: spec, cacheDir: filepath.Join(c.GoEnv["GOMODCACHE"], "cache", "download", "sumdb", spec.Name)}
	if err == nil {
		err = p.link(ctx, remembered)
	}
	switch size := treelink.Size(remembered); {
	case errors.Is(err, errNoTile):
		c.report(Fail, subject, c.Shell.RemoveAll(treeDir, p.cacheDir), "the go command remembers a tree of %s that %s cannot prove, so it cannot verify new modules; "+
			"ask the operators to import the result of 'ringmod export -o link.tar --link %d', or forget the tree", spec.Name, p.gateway, size)
	case err != nil:
		c.report(Note, subject, "", "the tree in %s was not checked: %v", treeDir, err)
	}
}

// treeProof reads a checksum database as the go command does.
type treeProof struct {
	checker  *checker
	gateway  *gateway
	spec     sumdb.Spec
	cacheDir string // the database's files in the module cache
}

// link reads the tiles that link a signed tree head to the gateway's.
func (p treeProof) link(ctx context.Context, remembered []byte) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	latest, _, err := p.fetch(ctx, "latest")
	if err != nil {
		return err
	}
	if !treelink.IsSigned(remembered, p.spec.Key) || !treelink.IsSigned(latest, p.spec.Key) {
		return errors.New("it or the gateway's tree is not signed with the key in GOSUMDB")
	}
	own, served := treelink.Size(remembered), treelink.Size(latest)
	_, err = treelink.Tiles(ctx, treelink.Newer(remembered, latest), []int64{min(own, served)}, 1, func(path string) ([]byte, error) {
		if data := p.cachedTile(path); data != nil {
			return data, nil
		}
		data, status, err := p.fetch(ctx, path)
		beyondTree := status == http.StatusBadGateway && own > served
		if beyondTree || status == http.StatusNotFound || status == http.StatusGone {
			return nil, errNoTile
		}
		return data, err
	})
	return err
}

// cachedTile returns a tile from the module cache, which may have it as part of the full tile, or nil.
func (p treeProof) cachedTile(path string) []byte {
	tile, _ := tlog.ParseTilePath(path) // package tlog has formatted it
	size := tile.W * tlog.HashSize
	tile.W = 1 << tile.H
	for _, name := range []string{path, tile.Path()} {
		if data, _ := os.ReadFile(filepath.Join(p.cacheDir, name)); len(data) >= size {
			return data[:size]
		}
	}
	return nil
}

func (p treeProof) fetch(ctx context.Context, path string) (data []byte, status int, err error) {
	resp, err := p.checker.get(ctx, p.gateway, "sumdb/"+p.spec.Name+"/"+path)
	if err != nil {
		return nil, 0, err
	}
	if resp.status != http.StatusOK {
		return nil, resp.status, fmt.Errorf("%s returned %d: %s", p.gateway, resp.status, resp.text())
	}
	return resp.body, resp.status, nil
}
