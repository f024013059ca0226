package recordlog

import (
	"bytes"
	"context"
	"math"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Each statement belongs to one of 256 buckets, and each bucket has a digest. In a pull, a node sends
// its digests and a page number, and the other node returns that page's statements from the buckets
// that differ. There are two kinds of page number:
//
//   - A number below 256 is a bucket. The page has the statements in memory, from that bucket on.
//   - lastPage-N is chunk N of the file. Counting up therefore reads the file backwards, which suits
//     a node that lacks only recent statements.
//
// The pull ends when the digests are equal, so it costs in proportion to what was added since the
// first missing statement.
//
// The digests take 2 kB and are usually equal, so a node first sends only their sum. The response
// has a next page unless the other node's sum is the same.
const (
	// lastPage is the first chunk of the file.
	lastPage = math.MaxUint32
	// Digests also differ while only the other node lacks something. A pull therefore ends after
	// maxIdlePages chunks with nothing new, except once per node and thoroughInterval.
	maxIdlePages     = 4
	thoroughInterval = time.Hour
)

// trees returns a snapshot of the observations.
func (l *Log) trees() *set {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.set.clone()
}

// digest returns the digest of all evidence, and whether some is only on disk.
func (l *Log) digest() (d digest, onDisk bool, err error) {
	total, onDisk, err := l.sightings.state()
	for i, sum := range l.trees().digest {
		d[i] = total.digest[i] + sum
	}
	return d, onDisk, err
}

// needsPull reports whether a node responds, and may have evidence that this one lacks.
func (l *Log) needsPull(ctx context.Context, id string, passes *task.Passes) bool {
	ours, _, err := l.digest()
	if err != nil {
		return false
	}
	r := l.send(ctx, []string{id}, pullTimeout, &ringmodv1.SyncAgesRequest{Digests: []uint64{ours.summary()}})[0]
	if r.Err != nil {
		return false
	}
	if r.Value.GetNextBucket() == 0 {
		passes.Succeeded()
		return false
	}
	return true
}

// compareSummary returns the next page for a request with only the sum of the digests.
func (l *Log) compareSummary(theirs uint64) (next uint32, err error) {
	ours, _, err := l.digest()
	if err != nil || ours.summary() == theirs {
		return 0, err
	}
	return 1, nil
}

// pull copies the evidence that a node has and this one lacks. It reports whether it reached lastPage.
func (l *Log) pull(ctx context.Context, id string, thorough bool, passes *task.Passes) (exhausted bool) {
	if l.ready.IsOpen() && !l.needsPull(ctx, id, passes) { // requests wait for the first pulls, which save this round trip
		return false
	}
	var (
		pacer    work.Pacer
		previous digest
	)
	for page, idle := uint32(0), 0; ; {
		ours, _, err := l.digest()
		idle++
		if page < buckets || ours != previous {
			idle, previous = 0, ours
		}
		fruitless := !thorough && idle > maxIdlePages
		if err != nil || fruitless {
			return false
		}
		results := l.exchange(ctx, []string{id}, pullTimeout, &ringmodv1.SyncAgesRequest{Digests: ours[:], FirstBucket: page})
		if len(results) == 0 {
			return false
		}
		if results[0].Value.GetNextBucket() <= page {
			passes.Succeeded()
			return page == lastPage
		}
		if page = results[0].Value.GetNextBucket(); page >= buckets {
			_ = l.save(ctx) // slows a long transfer to the speed of the disk
			_ = pacer.Pause(ctx)
		}
	}
}

// differing returns a page of a pull and the number of the next one, or 0.
func (l *Log) differing(theirs digest, page uint32) (e evidence, next uint32, err error) {
	ours, onDisk, err := l.digest()
	if err != nil || ours == theirs {
		return e, 0, err
	}
	if page >= buckets {
		e.sightings, err = l.sightingsInChunk(int64(lastPage - page))
		e.sightings = slices.DeleteFunc(e.sightings, func(s Sighting) bool { b := s.hash() % buckets; return ours[b] == theirs[b] })
		return e, page + 1, err // 0 follows lastPage
	}
	trees, rows := l.trees(), l.sightings.inMemory()
	var wanted [buckets]bool
	room := max(1, maxStatements/((trees.len()+len(rows))/buckets+1))
	for next = page; next < buckets && room > 0; next++ {
		if wanted[next] = ours[next] != theirs[next]; wanted[next] {
			room--
		}
	}
	for o := range trees.all {
		if wanted[o.hash()%buckets] {
			e.trees = append(e.trees, o)
		}
	}
	for _, r := range rows {
		e.sightings = append(e.sightings, r...)
	}
	e.sightings = slices.DeleteFunc(e.sightings, func(s Sighting) bool { return !wanted[s.hash()%buckets] })
	if next < buckets || !onDisk {
		return e, next % buckets, nil
	}
	info, err := os.Stat(l.file.name)
	if err != nil {
		l.file.damaged.Store(true)
		return e, 0, err
	}
	return e, lastPage - uint32(info.Size()/chunkSize), nil
}

func (l *Log) sightingsInChunk(chunk int64) ([]Sighting, error) {
	file, err := sysfile.Open(l.file.name)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only file
	data, _, err := readChunk(file, chunk*chunkSize)
	e, _, corrupt := decode(data[:bytes.LastIndexByte(data, '\n')+1]) // the last line may be being written
	if corrupt > 0 {
		l.file.damaged.Store(true)
	}
	return e.sightings, err
}
