package recordlog

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/modules/content"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxName limits database keys, and module paths with their version.
const maxName = 1024

// Instant is a time in nanoseconds since 1970. Zero means unknown.
type Instant int64

const day = Instant(24 * time.Hour)

// InstantOf converts t.
func InstantOf(t time.Time) Instant { return Instant(t.UnixNano()) }

// Proto converts i. It returns nil if i is unknown.
func (i Instant) Proto() *timestamppb.Timestamp {
	if i == 0 {
		return nil
	}
	return timestamppb.New(time.Unix(0, int64(i)))
}

// point states that a tree had at least size records at a time.
type point struct {
	size int64
	time Instant
}

// observation is a point of the database with a verifier key.
type observation struct {
	point

	key string
}

// Sighting is a content record: it states that a file had a hash at a time.
type Sighting struct {
	Key  content.Key
	H1   string
	Time Instant
}

// evidence is a batch of valid statements.
type evidence struct {
	trees     []observation
	sightings []Sighting
}

func (e *evidence) len() int { return len(e.trees) + len(e.sightings) }

func (e *evidence) add(more evidence) {
	e.trees, e.sightings = append(e.trees, more.trees...), append(e.sightings, more.sightings...)
}

func (e *evidence) proto() *ringmodv1.AgeEvidence {
	p := &ringmodv1.AgeEvidence{}
	for _, o := range e.trees {
		p.Trees = append(p.Trees, &ringmodv1.TreeObservation{Key: o.key, Size: uint64(o.size), Time: o.time.Proto()})
	}
	for _, s := range e.sightings {
		p.Sightings = append(p.Sightings, &ringmodv1.Sighting{Module: s.Key.Module.Path, Version: s.Key.EncodeVersion(), H1: s.H1, Time: s.Time.Proto()})
	}
	return p
}

// evidenceOf returns the valid statements of p, and an error for the first invalid one.
func evidenceOf(p *ringmodv1.AgeEvidence, now time.Time) (e evidence, first error) {
	var validKey string
	for i, o := range p.GetTrees() {
		at, err := checkTime(o.GetTime(), now)
		if err == nil && (o.GetSize() == 0 || o.GetSize() > math.MaxInt64) {
			err = fmt.Errorf("invalid tree size %d", o.GetSize())
		}
		if err == nil && (validKey == "" || o.GetKey() != validKey) {
			err = checkKey(o.GetKey())
		}
		if err != nil {
			first = cmp.Or(first, fmt.Errorf("tree observation %d: %w", i+1, err))
			continue
		}
		validKey = o.GetKey()
		e.trees = append(e.trees, observation{point{int64(o.GetSize()), at}, validKey})
	}
	for i, s := range p.GetSightings() {
		at, err := checkTime(s.GetTime(), now)
		seen := Sighting{content.DecodeKey(s.GetModule(), s.GetVersion()), s.GetH1(), at}
		if err = cmp.Or(err, seen.check()); err != nil {
			first = cmp.Or(first, fmt.Errorf("sighting %d (%.100q): %w", i+1, seen.Key.String(), err))
			continue
		}
		e.sightings = append(e.sightings, seen)
	}
	return e, first
}

// earliestTime excludes the times of clocks that were never set.
var earliestTime = time.Date(1990, time.January, 1, 0, 0, 0, 0, time.UTC)

func checkTime(ts *timestamppb.Timestamp, now time.Time) (Instant, error) {
	switch t := ts.AsTime(); {
	case !ts.IsValid() || t.Before(earliestTime):
		return 0, errors.New("the time is missing or invalid")
	case t.After(now.Add(maxFuture)):
		return 0, fmt.Errorf("the time %s is in the future; check the clocks of both clusters", t.Format(time.RFC3339))
	default:
		return InstantOf(t), nil
	}
}

func checkKey(key string) error {
	// Base64 decoding ignores line breaks, which the file cannot store.
	if _, err := note.NewVerifier(key); err != nil || len(key) > maxName || strings.ContainsAny(key, "\r\n") {
		return errors.New("invalid checksum database key")
	}
	return nil
}

func (s Sighting) check() error {
	if len(s.Key.Module.Path)+len(s.Key.EncodeVersion()) > maxName {
		return errors.New("the module path and version are too long")
	}
	if err := s.Key.Check(); err != nil {
		return err
	}
	encoded, ok := strings.CutPrefix(s.H1, "h1:")
	if sum, err := base64.StdEncoding.DecodeString(encoded); !ok || err != nil || len(sum) != 32 || len(encoded) != 44 {
		return errors.New("invalid h1 hash")
	}
	return nil
}
