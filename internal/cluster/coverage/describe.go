package coverage

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxDescribed = 5   // gaps in a description
	maxGapText   = 400 // bytes in the description of one gap
)

// Describe lists the gaps of a partial result on one line that is safe for a terminal.
func Describe(c *ringmodv1.Coverage) string {
	gaps := c.GetGaps()
	var causes []string
	for _, gap := range gaps[:min(len(gaps), maxDescribed)] {
		text := cause(gap)
		if gap.GetDetail() != "" {
			text += " (" + gap.GetDetail() + ")"
		}
		causes = append(causes, textfmt.Line(text, maxGapText))
	}
	if omitted := len(gaps) - len(causes); omitted > 0 {
		causes = append(causes, fmt.Sprintf("and %d more", omitted))
	}
	return cmp.Or(strings.Join(causes, "; "), cause(nil))
}

func cause(gap *ringmodv1.Gap) string {
	member := cmp.Or(gap.GetMember(), "a cluster member")
	switch gap.GetReason() {
	case ringmodv1.GapReason_GAP_REASON_UNREACHABLE:
		return member + " did not respond"
	case ringmodv1.GapReason_GAP_REASON_OLD_RELEASE:
		return member + " runs an older release"
	case ringmodv1.GapReason_GAP_REASON_INDEX:
		return member + " is rebuilding its index"
	case ringmodv1.GapReason_GAP_REASON_ARCHIVE:
		return "the archive has not been listed"
	case ringmodv1.GapReason_GAP_REASON_FEED:
		return "a vulnerability source has not been read"
	case ringmodv1.GapReason_GAP_REASON_UNREADABLE_RECORD:
		return "a vulnerability record could not be interpreted"
	case ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS:
		return "download records may be missing"
	case ringmodv1.GapReason_GAP_REASON_INPUT:
		return "the input does not identify every version in the build"
	case ringmodv1.GapReason_GAP_REASON_NO_ACCESS:
		return "your token cannot read some of the modules"
	case ringmodv1.GapReason_GAP_REASON_PRIVATE:
		return "private modules were not checked"
	case ringmodv1.GapReason_GAP_REASON_LICENSES:
		return "the licenses of some versions could not be detected"
	default:
		return "some versions were not checked"
	}
}
