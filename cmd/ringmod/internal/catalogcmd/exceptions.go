package catalogcmd

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// applyExceptions sets the exception fields of all findings, and returns the number that are not accepted.
func applyExceptions(findings []*ringmodv1.VulnFinding, rules *policy.Rules, now time.Time) (open int) {
	for _, f := range findings {
		record := &vulndb.Record{ID: f.GetId(), Aliases: f.GetAliases(), Malware: f.GetMalware()}
		d := rules.For(f.GetModule()).Except(f.GetVersion(), record, now)
		f.Accepted, f.ExceptionReason, f.ExceptionExpires = !d.Denied, d.Exception, nil
		if !d.Expires.IsZero() {
			f.ExceptionExpires = timestamppb.New(d.Expires)
		}
		if d.Denied {
			open++
		}
	}
	return open
}

func countExpired(findings []*ringmodv1.VulnFinding) int {
	return sliceutil.Count(findings, func(f *ringmodv1.VulnFinding) bool { return !f.GetAccepted() && f.GetExceptionExpires() != nil })
}

// describeException returns the table cell for a finding's exception. An exception that ends at
// midnight is shown with its last valid day, as in the rules file.
func describeException(f *ringmodv1.VulnFinding) string {
	if f.GetExceptionExpires() == nil {
		return ""
	}
	end := instant(f.GetExceptionExpires())
	if t := f.GetExceptionExpires().AsTime(); t.Equal(t.Truncate(24 * time.Hour)) {
		end = t.AddDate(0, 0, -1).Format(time.DateOnly)
	}
	if !f.GetAccepted() {
		return "expired after " + end
	}
	return "accepted through " + end + ": " + textfmt.Line(f.GetExceptionReason(), maxSummary)
}
