package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/ringmod/ringmod/gateway/hotzip"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/target"
)

const defaultZipFiles = 2048

// openHotZips returns the cache for large zips, or nil if it is disabled or the system lacks support.
func (g *Gateway) openHotZips() *hotzip.Cache {
	if g.cfg.ZipMemory <= 0 {
		return nil
	}
	zips, err := hotzip.New(hotzip.Config{
		Limit: g.cfg.ZipMemory, MaxFiles: cmp.Or(g.cfg.ZipFiles, defaultZipFiles), Logger: g.log,
		Open: func(ctx context.Context, t target.Target, mode cacheapi.Mode) (*cacheapi.Object, error) {
			return g.get(ctx, cacheapi.Request{Target: t, Mode: mode, Whole: true})
		},
	})
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		g.log.Warn("cannot create sealed memory files, so popular zips are not kept in memory", "err", err)
	}
	return zips
}

// getForClient is like get, but serves a popular zip from memory, and counts the requests for others.
func (g *Gateway) getForClient(x *exchange, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Target.Kind != target.Zip {
		return g.get(x.fetchContext(), req)
	}
	if obj := g.hotZips.Get(req.Target); obj != nil {
		return obj, nil
	}
	obj, err := g.get(x.fetchContext(), req)
	if err != nil {
		return nil, err
	}
	small := obj.Size >= 0 && obj.Size <= cacheapi.MaxSmallZip // g.immutable keeps those
	eligible := !small && !obj.Unverified
	if eligible && x.r.Method == http.MethodGet && !hasRangeOrCondition(x.r.Header) {
		size := obj.Size
		if obj.SHA256 == [32]byte{} { // loading would wait for the fill, and delay other zips
			size = -1
		}
		g.hotZips.Missed(req.Target, size)
	}
	return obj, nil
}

// copySealed sends a zip from memory. It needs no holdbackWriter, because the content is final.
func (x *exchange) copySealed(body *hotzip.Body, size int64) error {
	if x.usesSendfile(body.File) {
		_, err := x.ReadFrom(&io.LimitedReader{R: body.File, N: size})
		return err
	}
	_, err := crcfile.Copy(x, body.File)
	return err
}
