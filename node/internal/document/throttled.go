package document

import (
	"context"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/target"
)

// maxMissing limits Documents.missing.
const maxMissing = 8192

// canAnswerThrottled reports whether whileHanging has a response that spares a client the wait for a throttled source.
func (d *Documents) canAnswerThrottled(ctx context.Context, req cacheapi.Request) bool {
	t := req.Target
	switch {
	case req.Mode == cacheapi.OnlyIfCached:
	case !t.Kind.Immutable() && isAnswer(cacheapi.Discard(d.getStale(ctx, req))):
	case absence.Decide(d.evidence(ctx, t, errHanging)) == absence.Assumed:
	default:
		return d.isNeedlessLookup(ctx, t)
	}
	return true
}

// isNeedlessLookup reports whether t looks up a path above a module, for which the go command ignores errors.
// A build may also download a module that has others below it, so a request for a version needs further evidence.
func (d *Documents) isNeedlessLookup(ctx context.Context, t target.Target) bool {
	_, invalid := goimport.FromPath(t.Path)
	isHostOrOwner := !strings.Contains(t.Path, "/") || invalid != nil
	isLookup := t.Version == "" || isHostOrOwner || d.missing.Contains(t.String())
	return isLookup && d.IsAboveModule(t) && d.isModule(ctx, t) == absence.No
}
