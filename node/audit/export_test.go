package audit

import (
	"context"
	"time"
)

// AuditDue runs one round of the background audit, and returns how many versions it attempted.
func AuditDue(a *Auditor, ctx context.Context, now time.Time) int { //nolint:revive // the form of a method expression
	done, _ := a.auditDue(ctx, now)
	return done
}
