package daily

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	secondsPerDay = 24 * 60 * 60
	// maxRuns limits the processes of a day. Those with the least traffic are dropped.
	maxRuns = 2048
	// maxCount keeps the sum of maxRuns counters from overflowing.
	maxCount = 1 << 52
)

// day is a UTC day, counted from 1970-01-01.
type day int32

func dayOf(t time.Time) day { return day(t.Unix() / secondsPerDay) }

func (d day) start() time.Time { return time.Unix(int64(d)*secondsPerDay, 0).UTC() }

func (d day) String() string { return d.start().Format(time.DateOnly) }

// key names a record. The region is empty for traffic.
type key struct {
	day    day
	region string
}

func (k key) String() string { return k.day.String() + "/" + k.region }

// run identifies a process. The number is 0 if its release counts nothing.
type run struct {
	member string
	number uint64
}

// counts is the traffic of a run on one day; see ringmodv1.RunTraffic.
type counts struct {
	upstream, otherRegion, served, hit uint64
	complete                           bool
}

func (c counts) plus(o counts) counts {
	return counts{c.upstream + o.upstream, c.otherRegion + o.otherRegion, c.served + o.served, c.hit + o.hit, c.complete}
}

func (c counts) minus(o counts) counts {
	return counts{c.upstream - o.upstream, c.otherRegion - o.otherRegion, c.served - o.served, c.hit - o.hit, c.complete}
}

func (c counts) merge(o counts) counts {
	return counts{max(c.upstream, o.upstream), max(c.otherRegion, o.otherRegion), max(c.served, o.served), max(c.hit, o.hit), c.complete || o.complete}
}

func (c counts) volume() uint64 { return c.upstream + c.otherRegion + c.served }

// record is the decoded form of a ringmodv1.DailyRecord. It is immutable.
type record struct {
	key      key
	files    sample
	firstUse uint32 // meaningless without files
	runs     map[run]counts

	digest uint64 // set in a book
}

// merge combines two records with the same key. Order and repetition do not matter.
func (r record) merge(o record) record {
	merged := record{key: o.key, files: r.files.union(o.files), runs: map[run]counts{}}
	switch {
	case len(r.files) > 0 && len(o.files) > 0:
		merged.firstUse = min(r.firstUse, o.firstUse)
	case len(r.files) > 0:
		merged.firstUse = r.firstUse
	case len(o.files) > 0:
		merged.firstUse = o.firstUse
	}
	maps.Copy(merged.runs, r.runs)
	for id, c := range o.runs {
		merged.runs[id] = merged.runs[id].merge(c)
	}
	if len(merged.runs) > maxRuns {
		for _, id := range merged.largestFirst()[maxRuns:] {
			delete(merged.runs, id)
		}
	}
	return merged
}

func (r record) largestFirst() []run {
	return slices.SortedFunc(maps.Keys(r.runs), func(a, b run) int {
		return cmp.Or(cmp.Compare(r.runs[b].volume(), r.runs[a].volume()), cmp.Compare(a.member, b.member), cmp.Compare(a.number, b.number))
	})
}

func (r record) encode() *ringmodv1.DailyRecord {
	m := &ringmodv1.DailyRecord{Day: int32(r.key.day), Region: r.key.region, FirstUse: r.firstUse}
	for _, f := range r.files {
		m.Hashes, m.Sizes = append(m.Hashes, f.hash), append(m.Sizes, f.size)
	}
	for _, id := range r.largestFirst() {
		c := r.runs[id]
		m.Runs = append(m.Runs, &ringmodv1.RunTraffic{
			Member: id.member, Run: id.number, Complete: c.complete,
			UpstreamBytes: c.upstream, OtherRegionBytes: c.otherRegion, ServedBytes: c.served, HitBytes: c.hit,
		})
	}
	return m
}

func marshal(m *ringmodv1.DailyRecord) []byte {
	data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m) // IDs and regions are valid UTF-8
	return data
}

func digestOf(m *ringmodv1.DailyRecord) uint64 { return xxhash.Sum64(marshal(m)) }

var errInvalid = errors.New("invalid daily record")

func decode(m *ringmodv1.DailyRecord) (record, error) {
	validSample := len(m.GetHashes()) == len(m.GetSizes()) && len(m.GetHashes()) <= sampleSize && m.GetFirstUse() < secondsPerDay
	mixed := (m.GetRegion() == "" && len(m.GetHashes()) > 0) || (m.GetRegion() != "" && len(m.GetRuns()) > 0)
	if !validSample || mixed || len(m.GetRegion()) > ring.MaxRegionLen || len(m.GetRuns()) > maxRuns {
		return record{}, errInvalid
	}
	r := record{key: key{day(m.GetDay()), m.GetRegion()}, firstUse: m.GetFirstUse(), runs: map[run]counts{}}
	for i, size := range m.GetSizes() {
		if size == 0 || size > maxCount {
			return record{}, errInvalid
		}
		r.files = append(r.files, file{m.GetHashes()[i], size})
	}
	r.files = newSample(r.files)
	for _, t := range m.GetRuns() {
		c := counts{t.GetUpstreamBytes(), t.GetOtherRegionBytes(), t.GetServedBytes(), t.GetHitBytes(), t.GetComplete()}
		if !isValidID(t.GetMember()) || max(c.upstream, c.otherRegion, c.served, c.hit) > maxCount {
			return record{}, errInvalid
		}
		r.runs[run{t.GetMember(), t.GetRun()}] = c
	}
	return r, nil
}

func isValidID(id string) bool { return id != "" && len(id) <= ring.MaxIDLen }
