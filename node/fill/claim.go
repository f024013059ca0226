package fill

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// This file makes regions take turns with the first fetch of a private version, whose tag may move between two fetches.
//
// A fill announces a claim, and then reads the claims of the other regions, in the search that it makes anyway. Of two
// fills, at least one therefore sees the other. It waits, and withdraws its claim meanwhile if the other region comes
// first by hash, so that they cannot wait for each other. This is Lamport's one-bit algorithm for mutual exclusion.
//
// There are two turns. That before the fetch only saves a request and may last long, so a fill whose wait times out
// fetches too. The turn to store is brief, and ensures that the later fill finds the content of the earlier one.
//
// A fill skips the turn to store if no other node has searched for the file. It sets its claim before it checks that,
// and a search is noted before it reads the claim, so again at least one of two fills sees the other.

const (
	noClaim    = ringmodv1.FetchClaim_FETCH_CLAIM_UNSPECIFIED
	fetchClaim = ringmodv1.FetchClaim_FETCH_CLAIM_FETCH
	storeClaim = ringmodv1.FetchClaim_FETCH_CLAIM_STORE
)

// maxTurnWait limits how long a slow region delays the others.
const maxTurnWait = 10 * time.Second

const (
	// searchMemory is how long before a fill a search still counts. For that long, package direct may
	// build from a commit without noticing that it has been withdrawn, so that the searcher used another.
	searchMemory = time.Minute
	maxSearches  = 1 << 16
)

var turnPolling = work.Backoff{Min: 25 * time.Millisecond, Max: 400 * time.Millisecond}

// claim is the claim of one fill. claims.mu guards it.
type claim struct {
	step  ringmodv1.FetchClaim
	since time.Time // when step last changed
}

// claims holds the claims of a node's fills.
type claims struct {
	mu     sync.Mutex
	byName map[string]map[*claim]struct{}

	searched lru.Cache[uint64, time.Time] // by the hash of a private file's name: when another node last asked for its claim
}

func newClaims() *claims {
	return &claims{byName: map[string]map[*claim]struct{}{}, searched: lru.New[uint64, time.Time](maxSearches)}
}

// wasSearched reports whether another node may be interested in t, for a fill that began at a time.
func (cs *claims) wasSearched(t target.Target, began time.Time) bool {
	last, _ := cs.searched.Peek(xxhash.Sum64String(t.String()))
	return last.After(began.Add(-searchMemory))
}

// set changes c, which is always for the same t.
func (cs *claims) set(c *claim, t target.Target, step ringmodv1.FetchClaim) {
	name := t.String()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.step != step {
		c.step, c.since = step, time.Now()
	}
	if step == noClaim {
		delete(cs.byName[name], c)
		if len(cs.byName[name]) == 0 {
			delete(cs.byName, name)
		}
		return
	}
	if cs.byName[name] == nil {
		cs.byName[name] = map[*claim]struct{}{}
	}
	cs.byName[name][c] = struct{}{}
}

// Claim notes a search for t, and returns the highest claim of its fills. A fill ends its claim after it has stored t,
// so read the claim before the copy.
func (f *Fills) Claim(t target.Target) (highest ringmodv1.FetchClaim) {
	if f.Files.IsPrivate(t) {
		f.claims.searched.Add(xxhash.Sum64String(t.String()), time.Now())
	}
	f.claims.mu.Lock()
	defer f.claims.mu.Unlock()
	for c := range f.claims.byName[t.String()] {
		if time.Since(c.since) < maxTurnWait { // or else one slow fill would delay each file of the version
			highest = max(highest, c.step)
		}
	}
	return highest
}

// isSharedByRegions reports whether t is private, so that regions copy it from each other.
func (f *Fills) isSharedByRegions(t target.Target) bool {
	return f.Cluster != nil && f.Files.IsPrivate(t) && f.Routes.Regions() != nil
}

// takesTurns reports whether another region could fetch other content for the private file t.
func (f *Fills) takesTurns(t target.Target) bool { return f.isSharedByRegions(t) && !f.namesCommit(t) }

// searchBeforeFetch sets f.others to the state of t's version on the other nodes.
func (f *operation) searchBeforeFetch(ctx context.Context, t target.Target) {
	var err error
	if f.takesTurns(t) {
		f.others, err = f.awaitTurn(ctx, t, fetchClaim)
	} else {
		f.others, err = f.holdings(ctx, false, t)
	}
	f.maySkipTurn = err == nil
	f.foundNoFile = err == nil && !slices.ContainsFunc([]target.Kind{target.Info, target.Mod, target.Zip}, f.others.have)
}

// searchBeforeStore returns the state of t's version on the other nodes after its download. It repeats
// the search only if another region may have stored other content since. The error is as for Cluster.Holdings.
func (f *operation) searchBeforeStore(ctx context.Context, t target.Target) (holdings, error) {
	switch {
	case !f.isSharedByRegions(t):
		return f.holdings(ctx, false, t)
	case f.namesCommit(t):
		return f.others, nil
	}
	f.claims.set(f.claim, t, storeClaim)
	if f.maySkipTurn && !f.claims.wasSearched(t, f.began) {
		return f.others, nil
	}
	return f.awaitTurn(ctx, t, storeClaim)
}

// awaitTurn claims a step, and returns the state of t's version on the other nodes once no other region
// claims as much, or a node has t. The error is as for Cluster.Holdings.
func (f *operation) awaitTurn(ctx context.Context, t target.Target, step ringmodv1.FetchClaim) (holdings, error) {
	deadline, claimed := time.Now().Add(maxTurnWait), step
	for polls := 0; ; polls++ {
		f.claims.set(f.claim, t, claimed)
		all, err := f.holdings(ctx, false, t)
		isContested, mustYield := f.rivals(all, t, step)
		switch {
		case all.have(t.Kind), claimed == step && !isContested:
			return all, err
		case time.Now().After(deadline):
			f.claims.set(f.claim, t, step)
			return all, err
		case claimed < step && !mustYield:
			claimed = step
			continue
		case mustYield:
			claimed = step - 1
			f.claims.set(f.claim, t, claimed)
		}
		if step == fetchClaim {
			f.slot.Release()
		}
		if err := work.Sleep(ctx, turnPolling.Ceiling(polls)); err != nil {
			return nil, err
		}
	}
}

// rivals reports whether another region claims at least step for a file of t's version, and whether such a
// region comes before this one.
func (f *Fills) rivals(all holdings, t target.Target, step ringmodv1.FetchClaim) (isContested, mustYield bool) {
	regions := f.Routes.Regions()
	for _, h := range all {
		for _, file := range h.files {
			if regions != nil && file.GetClaim() >= step {
				order := regions.Compare(h.node, t)
				isContested = isContested || order != 0
				mustYield = mustYield || order < 0
			}
		}
	}
	return isContested, mustYield
}
