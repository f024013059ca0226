package health

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// rolloutTime is how long members may have different tokens, rules or settings after a change before the cluster
// counts as degraded. It allows for the delay with which gateways report them.
const rolloutTime = 30 * time.Second

// isSettled reports whether a rollout has had time to finish since a change. age is that of the report.
func isSettled(unchangedFor, age *durationpb.Duration) bool {
	return unchangedFor == nil || unchangedFor.AsDuration()+age.AsDuration() >= rolloutTime
}

// fileStatus is a *ringmodv1.RulesStatus or a *ringmodv1.TokensStatus.
type fileStatus interface {
	GetDigest() string
	GetUnchangedFor() *durationpb.Duration
}

// gatewayFile is the token file or the rules of one gateway.
type gatewayFile struct {
	gateway, label string
	exists         bool
	shared         bool // it comes from the shared settings
	settled        bool
}

// appendFile adds g's file to those that should be equal, unless it is meant to differ or g is still waiting for it.
func appendFile(files []gatewayFile, g *ringmodv1.GatewayReport, status fileStatus, label string, own bool) []gatewayFile {
	exists := status.GetDigest() != ""
	shared := exists && !own && g.GetSettings() != nil
	intended := g.GetSettings().GetIntended() && !shared
	waiting := g.GetSettings().GetUnknown() && !own
	if intended || waiting {
		return files
	}
	return append(files, gatewayFile{g.GetId(), label, exists, shared, isSettled(status.GetUnchangedFor(), g.GetAge())})
}

func existing(files []gatewayFile) []gatewayFile {
	return sliceutil.Filter(files, func(f gatewayFile) bool { return f.exists })
}

func labelsOf(files []gatewayFile, keep func(gatewayFile) bool) []string {
	return sliceutil.Map(sliceutil.Filter(files, keep), func(f gatewayFile) string { return f.label })
}

func gatewaysOf(files []gatewayFile) group {
	return group{kind: "gateway", names: sliceutil.Map(files, func(f gatewayFile) string { return f.gateway })}
}

// filesDiffer finds the gateways whose file is not that of the shared settings, or else the most common one.
func filesDiffer(files []gatewayFile) []finding {
	anyShared := slices.ContainsFunc(files, func(f gatewayFile) bool { return f.shared })
	common := mostCommon(labelsOf(existing(files), func(f gatewayFile) bool { return f.shared == anyShared }))
	outliers := sliceutil.Filter(files, func(f gatewayFile) bool { return f.label != common })
	if common == "" || len(outliers) == 0 {
		return nil
	}
	values := sliceutil.Map(outliers, func(f gatewayFile) string { return f.label + " on " + f.gateway })
	found := finding{who: gatewaysOf(outliers), values: placeholders{"differ": "differ", "values": textfmt.List(values) + ", " + common + " on the others"}}
	// A gateway that keeps restarting must not hide a difference between two others.
	if settled := unique(labelsOf(files, func(f gatewayFile) bool { return f.settled })); len(settled) < 2 {
		found.verdict = ok
	}
	return []finding{found}
}
