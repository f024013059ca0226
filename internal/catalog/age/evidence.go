package age

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxName limits database keys, and module paths with their version.
const maxName = 1024

// instant is a time in nanoseconds since 1970. Zero means unknown.
type instant int64

const day = instant(24 * time.Hour)

func instantOf(t time.Time) instant { return instant(t.UnixNano()) }

func (i instant) proto() *timestamppb.Timestamp {
	if i == 0 {
		return nil
	}
	return timestamppb.New(time.Unix(0, int64(i)))
}

// point states that a tree had at least size records at a time.
type point struct {
	size int64
	time instant
}

// observation is a point of the database with a verifier key.
type observation struct {
	point

	key string
}

// content is a version with the hash of its zip, or a hashKey with the hash of its file.
type content struct {
	module.Version

	h1 string
}

// sighting states that content existed at a time.
type sighting struct {
	content

	time instant
}

// evidence is a batch of valid statements.
type evidence struct {
	trees     []observation
	sightings []sighting
}

func (e *evidence) len() int { return len(e.trees) + len(e.sightings) }

func (e *evidence) add(more evidence) {
	e.trees, e.sightings = append(e.trees, more.trees...), append(e.sightings, more.sightings...)
}

func (e *evidence) proto() *ringmodv1.AgeEvidence {
	p := &ringmodv1.AgeEvidence{}
	for _, o := range e.trees {
		p.Trees = append(p.Trees, &ringmodv1.TreeObservation{Key: o.key, Size: uint64(o.size), Time: o.time.proto()})
	}
	for _, s := range e.sightings {
		p.Sightings = append(p.Sightings, &ringmodv1.Sighting{Module: s.Path, Version: s.Version.Version, H1: s.h1, Time: s.time.proto()})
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
		c := content{module.Version{Path: s.GetModule(), Version: s.GetVersion()}, s.GetH1()}
		at, err := checkTime(s.GetTime(), now)
		if err = cmp.Or(err, c.check()); err != nil {
			first = cmp.Or(first, fmt.Errorf("sighting %d (%.100q): %w", i+1, c.String(), err))
			continue
		}
		e.sightings = append(e.sightings, sighting{c, at})
	}
	return e, first
}

// earliestTime excludes the times of clocks that were never set.
var earliestTime = time.Date(1990, time.January, 1, 0, 0, 0, 0, time.UTC)

func checkTime(ts *timestamppb.Timestamp, now time.Time) (instant, error) {
	switch t := ts.AsTime(); {
	case !ts.IsValid() || t.Before(earliestTime):
		return 0, errors.New("the time is missing or invalid")
	case t.After(now.Add(maxFuture)):
		return 0, fmt.Errorf("the time %s is in the future; check the clocks of both clusters", t.Format(time.RFC3339))
	default:
		return instantOf(t), nil
	}
}

func checkKey(key string) error {
	// Base64 decoding ignores line breaks, which the file cannot store.
	if _, err := note.NewVerifier(key); err != nil || len(key) > maxName || strings.ContainsAny(key, "\r\n") {
		return errors.New("invalid checksum database key")
	}
	return nil
}

func (c content) check() error {
	if m := withoutSuffixes(c.Version); len(c.Path)+len(c.Version.Version) > maxName || module.Check(m.Path, m.Version) != nil || module.CanonicalVersion(m.Version) != m.Version {
		return errors.New("invalid module path or version")
	}
	encoded, ok := strings.CutPrefix(c.h1, "h1:")
	if sum, err := base64.StdEncoding.DecodeString(encoded); !ok || err != nil || len(sum) != 32 || len(encoded) != 44 {
		return errors.New("invalid h1 hash")
	}
	return nil
}
