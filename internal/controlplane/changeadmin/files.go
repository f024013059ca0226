package changeadmin

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxPending = 100 // edits that wait for a node

// Values of ReportFileRequest.flag.
const tokensFlag, rulesFlag = "--auth-file", "--rules"

// FileReporter tells the nodes about the edits of one of a gateway's own files.
type FileReporter struct {
	gateway string
	client  Client
	log     *slog.Logger
	pending chan *ringmodv1.ReportFileRequest
}

// NewFileReporter returns a FileReporter for the gateway with the given ID.
func NewFileReporter(gateway string, client Client, log *slog.Logger) *FileReporter {
	return &FileReporter{gateway: gateway, client: client, log: log, pending: make(chan *ringmodv1.ReportFileRequest, maxPending)}
}

// Tokens implements access.Config.OnFileChange.
func (r *FileReporter) Tokens(before, after, digest string) {
	r.add(tokensFlag, digest, before == "", changelog.DiffTokens(before, after))
}

// Rules implements engine.Config.OnFileChange.
func (r *FileReporter) Rules(before, after *policy.Rules) {
	r.add(rulesFlag, after.Digest(), before == nil, changelog.DiffRules(before, after))
}

func (r *FileReporter) add(flag, digest string, started bool, items []*ringmodv1.ChangeItem) {
	req := &ringmodv1.ReportFileRequest{Id: rand.Uint64(), Gateway: r.gateway, Flag: flag, Digest: digest, Time: timestamppb.Now(), Started: started}
	if !started {
		req.Items = items
	}
	for _, i := range items {
		i.Name = strings.ToValidUTF8(i.GetName(), "?")
	}
	if !work.TrySend(r.pending, req) {
		r.log.Warn("cannot record the edit of a file, because no node has accepted the earlier ones", "flag", flag)
	}
}

// Run delivers the edits in order until ctx ends.
func (r *FileReporter) Run(ctx context.Context) error {
	work.Consume(ctx, r.pending, func(ctx context.Context, req *ringmodv1.ReportFileRequest) {
		backoff := work.Backoff{Min: time.Second / 4, Max: time.Minute}
		for failures := 0; ; failures++ {
			_, err := fanout.Any(ctx, r.client.Nodes(), fanout.Call[*ringmodv1.ReportFileResponse]{
				Conns: r.client.Conns, Timeout: callTimeout, Hedge: true, Logger: r.log,
				Remote: fanout.Unary(ringmodv1.NewChangeServiceClient, ringmodv1.ChangeServiceClient.ReportFile, req),
			})
			if err == nil || work.Sleep(ctx, backoff.Delay(failures)) != nil {
				return
			}
		}
	})
	return nil
}
