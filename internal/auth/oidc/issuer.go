package oidc

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/config/privatefile"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	refreshEvery = 10 * time.Minute
	retryEvery   = 30 * time.Second
	// fetchEvery and fetchBurst limit the fetches that tokens can cause.
	fetchEvery   = 5 * time.Second
	fetchBurst   = 3
	fetchTimeout = 10 * time.Second
	// outageWait is how long requests wait for a fetch if the previous one failed.
	outageWait  = 2 * time.Second
	maxSavedAge = 7 * 24 * time.Hour
)

var errOutage = errors.New("the last fetch failed")

// issuer has the last keys that an issuer published. A failed fetch does not change them.
type issuer struct {
	url     string
	cfg     Config
	limiter *rate.Limiter

	mu      sync.Mutex
	keys    []jose.JSONWebKey
	started int       // number of fetches that have sent a request
	fetched int       // value of started for the fetch that returned keys
	failure error     // of the last fetch
	down    bool      // failure is an outage, not a misconfiguration
	checked time.Time // when the last fetch ended
	due     time.Time
	pending *fetch
}

type fetch struct {
	start time.Time // in the future while the rate limit delays it
	done  chan struct{}
	err   error // set before done is closed
}

func newIssuer(url string, cfg Config) *issuer {
	i := &issuer{url: url, cfg: cfg, limiter: rate.NewLimiter(rate.Every(fetchEvery), fetchBurst)}
	if cfg.Dir != "" {
		if data, err := privatefile.Read(i.file(), maxSavedAge); err == nil {
			i.keys, _ = parseKeys(data) // the first fetch replaces a corrupt file
		}
	}
	return i
}

func (i *issuer) file() string {
	return filepath.Join(i.cfg.Dir, fmt.Sprintf("%x.json", sha256.Sum256([]byte(i.url))))
}

func (i *issuer) current() (keys []jose.JSONWebKey, fetched int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.keys, i.fetched
}

func (i *issuer) fetchesStarted() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.started
}

func (i *issuer) refreshIfDue(ctx context.Context) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !time.Now().Before(i.due) {
		i.scheduleLocked(ctx)
	}
}

// await waits for the pending fetch or a new one. If the rate limit delays the fetch, requests wait
// too, so that invalid tokens cannot make a valid one fail. During an outage they wait only briefly.
func (i *issuer) await(ctx context.Context) error {
	i.mu.Lock()
	f, failing := i.scheduleLocked(ctx), i.failure != nil
	i.mu.Unlock()
	if failing {
		if f.start.After(time.Now()) {
			return errOutage
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, f.start.Add(outageWait))
		defer cancel()
	}
	if !work.Await(ctx, f.done) {
		return ctx.Err()
	}
	return f.err
}

func (i *issuer) scheduleLocked(ctx context.Context) *fetch {
	if i.pending == nil {
		now := time.Now()
		i.pending = &fetch{start: now.Add(i.limiter.ReserveN(now, 1).DelayFrom(now)), done: make(chan struct{})}
		go i.run(context.WithoutCancel(ctx), i.pending)
	}
	return i.pending
}

func (i *issuer) run(ctx context.Context, f *fetch) {
	defer close(f.done)
	if delay := time.Until(f.start); delay > 0 {
		_ = work.Sleep(ctx, delay) // ctx is never canceled
	}
	i.mu.Lock()
	i.started++
	i.mu.Unlock()

	deadline := time.Now().Add(fetchTimeout)
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	detector := &outageDetector{next: i.cfg.Transport}
	data, err := download(limited, detector, i.url)
	timedOut := !time.Now().Before(deadline)
	var keys []jose.JSONWebKey
	if err == nil {
		keys, err = parseKeys(data)
	}
	var saveErr error
	if err == nil && i.cfg.Dir != "" {
		saveErr = privatefile.Write(i.file(), data)
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	switch log := i.cfg.Logger; {
	case err != nil && i.failure == nil:
		log.WarnContext(ctx, "cannot fetch the keys of an OIDC issuer", "issuer", i.url, "keys", len(i.keys), "err", err)
	case saveErr != nil && i.fetched == 0:
		log.WarnContext(ctx, "cannot save the keys of an OIDC issuer", "issuer", i.url, "err", saveErr)
	case err == nil && (i.failure != nil || i.fetched == 0):
		log.InfoContext(ctx, "fetched the keys of an OIDC issuer", "issuer", i.url, "keys", len(keys))
	}
	f.err = err
	i.failure = err
	i.down = err != nil && (detector.down || timedOut)
	i.checked = time.Now()
	i.pending = nil
	i.due = time.Now().Add(retryEvery)
	if err == nil {
		i.keys = keys
		i.fetched = i.started
		i.due = time.Now().Add(refreshEvery)
	}
}
