package usage

import (
	"cmp"
	"context"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Backup passes the node's records to send, and then the ledger that vouches for them.
func (r *Replicator) Backup(send func(*ringmodv1.RecordUsageRequest) error) (err error) {
	damage, ledger := damageOf(r.cfg.Store.db), r.Ledger()
	req := &ringmodv1.RecordUsageRequest{}
	scanErr := r.cfg.Store.scan("", func(each row) bool {
		req.Downloads = append(req.Downloads, each.downloads()...)
		if len(req.GetDownloads()) >= flushRecords {
			err, req = send(req), &ringmodv1.RecordUsageRequest{}
		}
		return err == nil
	})
	if damageOf(r.cfg.Store.db) != damage {
		return errDamaged
	}
	if err := cmp.Or(err, scanErr); err != nil {
		return err
	}
	req.Ledger, req.Claims = PackLedger(ledger)
	return send(req)
}

// Restore merges one request of Backup. It ignores the claims, which say nothing about downloads after the backup. A rebuilt
// cluster thus learns that recording began before its own claims, and reports the gap.
func (r *Replicator) Restore(ctx context.Context, req *ringmodv1.RecordUsageRequest) error {
	_, err := r.RecordUsage(ctx, &ringmodv1.RecordUsageRequest{Downloads: req.GetDownloads(), Ledger: req.GetLedger(), Resend: req.GetLedger() != nil})
	return err
}

func (r row) downloads() []*ringmodv1.Download {
	return sliceutil.Map(r.readers, func(reader reader) *ringmodv1.Download {
		return &ringmodv1.Download{Module: r.version.Path, Version: r.version.Version, Reader: reader.proto()}
	})
}
