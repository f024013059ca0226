package edge

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Reporting adds the state of Cache to the gateway reports that are sent through Nodes.
type Reporting struct {
	report.Nodes
	Cache *Cache
}

// Conn implements report.Nodes.
func (r Reporting) Conn(id string) (grpc.ClientConnInterface, error) {
	conn, err := r.Nodes.Conn(id)
	return reportingConn{conn, r.Cache}, err
}

type reportingConn struct {
	grpc.ClientConnInterface
	cache *Cache
}

func (c reportingConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if req, ok := args.(*ringmodv1.ReportGatewayRequest); ok {
		req = proto.CloneOf(req)
		req.Report.DiskCache = c.cache.Report()
		args = req
	}
	return c.ClientConnInterface.Invoke(ctx, method, args, reply, opts...)
}

// CountDownload records that the gateway has served a zip, from any source.
func (c *Cache) CountDownload() { c.downloads.Add(1) }

// Report describes the cache. A nil Cache has no report.
func (c *Cache) Report() *ringmodv1.DiskCacheReport {
	if c == nil {
		return nil
	}
	if s := c.state.Load(); s != nil {
		select {
		case <-c.usage.Refresh(time.Second, s.disk.Usage):
		case <-time.After(pollInterval):
		}
	}
	u, _ := c.usage.Last()
	r := &ringmodv1.DiskCacheReport{Used: uint64(max(0, u.Taken)), Limit: uint64(max(0, u.Limit)), Downloads: c.downloads.Load()}
	r.Misses = min(c.misses.Load(), r.GetDownloads())
	switch err := c.failure.Load(); {
	case err != nil && *err != nil:
		r.Error = wire.Line((*err).Error())
	case c.overdue.Load() > 0, err == nil && time.Since(c.started) > startupWait:
		r.Error = errSlow.Error()
	case u.ReadOnly || u.Dead:
		r.Error = wire.Line(u.Problem)
	}
	return r
}
