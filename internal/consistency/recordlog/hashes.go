package recordlog

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// loadWait limits how long a fill waits for the stored records after a start.
const loadWait = 10 * time.Second

var _ content.Records = (*Log)(nil)

// Hashes implements content.Records.
func (l *Log) Hashes(ctx context.Context, t target.Target) ([]string, error) {
	l.active.Open()
	key, _ := l.keyOf(t)
	if !l.caughtUp.IsOpen() && work.AwaitFor(ctx, l.loaded.Opened(), loadWait) {
		l.query(ctx, t.Path, []string{key.EncodeVersion()}) // the node may have missed the record while it was down
	}
	// An expired tombstone can be evicted, and 0.5.0 did not restore it. A record of a later
	// epoch still shows that the earlier content was purged.
	others, err := l.sightings.keysOf(t.Path, t.Version+"/")
	if err != nil {
		return nil, err
	}
	for _, other := range others {
		if other.Kind == key.Kind {
			key.Epoch = max(key.Epoch, other.Epoch)
		}
	}
	rows, err := l.sightings.get([]content.Key{key})
	if err != nil {
		return nil, err
	}
	return sliceutil.Map(rows[0], func(s Sighting) string { return s.H1 }), nil
}

// Record implements content.Records.
func (l *Log) Record(t target.Target, h1 string) {
	l.Stored(store.Entry{Name: t.String(), Stored: l.cfg.Now(), Proof: store.Proof{H1: h1}})
}

// keyOf returns the current key of the .mod or zip t, and the time of the purge or lift that began its epoch.
func (l *Log) keyOf(t target.Target) (key content.Key, since time.Time) {
	name := t.String()
	last, _ := l.cfg.Purges.Get(purge.Name{Name: name})
	for i := range name {
		if other, _ := l.cfg.Purges.Get(purge.Name{Name: name[:i+1], Prefix: true}); other.Epoch > last.Epoch {
			last = other
		}
	}
	return content.Key{Module: t.Module(), Kind: t.Kind, Epoch: last.Epoch}, last.Made
}
