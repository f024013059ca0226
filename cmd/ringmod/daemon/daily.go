package daemon

import (
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/catalog/daily"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// openDaily sets b.daily, which both roles of a process share.
func (b *base) openDaily(cfg daily.Config) {
	cfg.Meter, cfg.Peers, cfg.Logger = &b.meter, b.peers, b.log
	b.daily = daily.Open(cfg)
	b.meter.Register(b.Metrics)
	b.run("daily-records", b.daily.Run)
}

func (b *base) serveDaily(services grpc.ServiceRegistrar, disk Disk) {
	b.openDaily(daily.Config{Tables: disk.Tables()})
	ringmodv1.RegisterDailyServiceServer(services, b.daily)
}
