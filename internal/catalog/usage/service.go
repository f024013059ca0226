package usage

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// RecordUsage implements ringmodv1.UsageServiceServer.
func (r *Replicator) RecordUsage(ctx context.Context, req *ringmodv1.RecordUsageRequest) (*ringmodv1.RecordUsageResponse, error) {
	now := time.Now()
	var skew day
	if sent := req.GetSentUnix(); sent != 0 {
		skew = day(now.Sub(time.Unix(sent, 0)).Round(secondsPerDay*time.Second) / (secondsPerDay * time.Second))
	}
	var invalid error
	added := make(map[string][]reader)
	for i, d := range req.GetDownloads() {
		key, each, err := parseDownload(d)
		if err != nil {
			invalid = status.Errorf(codes.InvalidArgument, "download %d: %.300v", i, err)
			continue
		}
		each.last = min(each.last+skew, dayOf(now))
		added[key] = append(added[key], each)
	}
	changed, err := r.cfg.Store.merge(added)
	r.markChanged(changed)
	if err == nil {
		err = r.cfg.Store.trim(context.WithoutCancel(ctx)) // it can outlast the caller's timeout
	}
	if req.GetResend() {
		r.sendAllSoon()
	}
	var position []byte
	damage := damageOf(r.cfg.Store.db)
	if err == nil {
		position, err = r.swapPosition(req, damage)
	}
	if err == nil {
		err = r.receive(withClaims(req.GetLedger(), unpackClaims(req.GetClaims())), damage)
	}
	if err != nil {
		if req.GetRetry() && len(added) > 0 {
			r.refused.Store(&now)
		}
		return nil, status.Errorf(codes.Unavailable, "failed to store download records: %v", err)
	}
	if invalid != nil {
		return nil, invalid
	}
	return &ringmodv1.RecordUsageResponse{Ledger: withClaims(r.ledger.get(), nil), Position: position}, nil
}

// Refusing reports whether a gateway is retrying records that no node can store.
func (r *Replicator) Refusing() bool {
	last := r.refused.Load()
	return last != nil && time.Since(*last) < sendInterval+2*sendTimeout
}

// AcceptLostDownloads implements ringmodv1.UsageServiceServer.
func (r *Replicator) AcceptLostDownloads(ctx context.Context, _ *ringmodv1.AcceptLostDownloadsRequest) (*ringmodv1.AcceptLostDownloadsResponse, error) {
	if err := r.ledger.merge(&ringmodv1.DownloadLedger{Accepted: time.Now().UnixMilli()}); err != nil {
		return nil, status.Errorf(codes.Unavailable, "failed to store the acceptance; try another node: %v", err)
	}
	r.sendAllSoon()
	r.cfg.Logger.InfoContext(ctx, "loss of download records accepted")
	return &ringmodv1.AcceptLostDownloadsResponse{}, nil
}

func parseDownload(d *ringmodv1.Download) (key string, _ reader, _ error) {
	t, err := target.ForVersion(module.Version{Path: d.GetModule(), Version: d.GetVersion()}, target.Zip)
	if err != nil {
		return "", reader{}, err
	}
	name := d.GetReader().GetName()
	if len(name) > maxReaderName {
		return "", reader{}, fmt.Errorf("reader name has %d bytes; the limit is %d", len(name), maxReaderName)
	}
	last, err := time.Parse(time.DateOnly, d.GetReader().GetLastDay())
	if err != nil {
		return "", reader{}, fmt.Errorf("last_day must have the form YYYY-MM-DD: %w", err)
	}
	return strings.TrimSuffix(t.String(), ".zip"), reader{name, dayOf(last)}, nil
}
