package archiver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
)

const (
	minBackoff = time.Second
	maxBackoff = time.Minute
	maxReason  = 400 // maximum length in bytes of a reported error
)

var backoff = work.Backoff{Min: minBackoff, Max: maxBackoff}

func errDown(reason string) error { return fmt.Errorf("%w: %s", route.ErrArchiveDown, reason) }

// failureTracker tracks whether one kind of operation is failing, and when to retry it.
type failureTracker struct {
	log *slog.Logger

	mu      sync.Mutex
	reason  string // "" while nothing fails
	since   time.Time
	retryAt time.Time
	fails   int
}

func (t *failureTracker) pause() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(0, time.Until(t.retryAt))
}

func (t *failureTracker) status() (reason string, since time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reason == "" {
		return "", 0
	}
	return t.reason, time.Since(t.since)
}

func (t *failureTracker) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return // a canceled call is not an archive failure
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.reason == "" {
		t.since = now
		t.log.WarnContext(ctx, "archive operation failed, retrying", "err", err)
	}
	t.reason = textfmt.Line(err.Error(), maxReason)
	if !now.Before(t.retryAt) { // concurrent failures count once
		t.retryAt = now.Add(backoff.Delay(t.fails))
		t.fails++
	}
}

func (t *failureTracker) succeeded(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reason != "" {
		t.log.InfoContext(ctx, "archive recovered", "duration_ms", time.Since(t.since).Milliseconds())
	}
	t.reason, t.fails, t.retryAt = "", 0, time.Time{}
}

const (
	maxProblems = 1024
	// Problems expire unless they recur, because another node may have repaired the file.
	damageExpiry  = 24 * time.Hour
	failureExpiry = 10 * time.Minute
)

// problems tracks single files that are damaged or unreadable while the archive as a whole works.
type problems struct {
	mu    sync.Mutex
	files map[string]problem
}

type problem struct {
	err     error
	expires time.Time
}

func (p *problems) add(name string, err error) {
	expiry := failureExpiry
	if errors.Is(err, writeonce.ErrDamaged) || errors.Is(err, errConflict) {
		expiry = damageExpiry
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.files[name]; ok || len(p.files) < maxProblems {
		p.files[name] = problem{err, time.Now().Add(expiry)}
	}
}

func (p *problems) remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.files, name)
}

func (p *problems) removeFunc(match func(name string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.files, func(name string, _ problem) bool { return match(name) })
}

func (p *problems) isDamaged(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Is(p.files[name].err, writeonce.ErrDamaged)
}

// summary returns the number of files with a problem, and describes the one whose name sorts first.
func (p *problems) summary() (count int, example string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.files, func(_ string, pr problem) bool { return time.Now().After(pr.expires) })
	for name, pr := range p.files {
		if text := name + ": " + pr.err.Error(); example == "" || text < example {
			example = text
		}
	}
	return len(p.files), textfmt.Line(example, maxReason)
}
