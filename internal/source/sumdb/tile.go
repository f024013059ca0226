package sumdb

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	tileHeight = 8 // the tile height that databases serve and the go command requests
	fullWidth  = 1 << tileHeight
	maxLevel   = 64/tileHeight - 1
)

// tilePos is the position of a tile, regardless of its width.
type tilePos struct {
	level int
	n     int64
}

func posOf(t tlog.Tile) tilePos { return tilePos{t.L, t.N} }

// at returns the tile at p that is w hashes wide.
func (p tilePos) at(w int) tlog.Tile { return tlog.Tile{H: tileHeight, L: p.level, N: p.n, W: w} }

// width returns the width of the tile at p in a tree with the given number of records, or 0 if the
// tile is outside that tree. A data tile is as wide as the hash tile of its records.
func (p tilePos) width(size int64) int {
	return int(min(max(size>>(tileHeight*max(p.level, 0))-p.n<<tileHeight, 0), fullWidth))
}

// Tile returns a hash or data tile. If a tile of at least the requested width is stored, the result
// is a prefix of that tile. Otherwise the tile is fetched, verified and stored.
//
// If the tile extends beyond the newest head, the caller may have a newer head from another node,
// so Tile refreshes the head up to twice, a second apart. If the tile is still outside the tree,
// the error reason is Broken for a tile at the tree's edge and NotFound for one far beyond.
func (d *DB) Tile(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error) {
	data, err := d.tile(ctx, t, o)
	if err == nil {
		d.keepImported(ctx, t.Rest, data, o)
	}
	if cacheapi.ReasonOf(err).Absent() && o.Import == nil {
		miss := cacheapi.Details(err)
		miss.Text += otherTreeAdvice
		return nil, miss
	}
	return data, err
}

// otherTreeAdvice ends the error for an unavailable tile. The module cache has lookups, from which
// the go command would learn the same tree again.
const otherTreeAdvice = "; if this proxy is offline, the go command may remember a checksum tree from outside: " +
	"delete $GOPATH/pkg/sumdb and $GOMODCACHE/cache/download/sumdb, or run 'ringmod doctor'"

func (d *DB) tile(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error) {
	tile, err := tlog.ParseTilePath(t.Rest)
	if err != nil || t.Kind != target.SumdbTile || t.DB != d.name {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: t.Describe() + " is not a tile of " + d.name}
	}
	if tile.L > maxLevel || tile.N > maxRecords>>tileHeight {
		return nil, d.tooFar(tile)
	}
	stored, proven := d.stored, d.proven
	if tile.L < 0 {
		stored, proven = d.storedRecords, d.provenRecords
	}
	if data := stored(ctx, tile); data != nil {
		return data, nil
	}
	return d.sharedLimited(ctx, "prove "+t.Rest, o, func(ctx context.Context, o cacheapi.Options) ([]byte, error) {
		if data := stored(ctx, tile); data != nil { // it may have been stored since the first check
			return data, nil
		}
		return proven(ctx, tile, o)
	})
}

// proven fetches a hash tile if necessary, verifies it against the newest head and returns it.
func (d *DB) proven(ctx context.Context, tile tlog.Tile, o cacheapi.Options) ([]byte, error) {
	tree, err := d.covering(ctx, tile, o)
	if err != nil {
		return nil, err
	}
	r, err := d.prove(ctx, tree, o, func(r tlog.HashReader) error {
		_, err := r.ReadHashes([]int64{tlog.StoredHashIndex(tileHeight*tile.L, tile.N<<tileHeight)})
		return err
	})
	if err != nil {
		return nil, err
	}
	r.finish(true)
	size := tile.W * tlog.HashSize
	return r.proven[posOf(tile)][:size:size], nil
}

// covering returns the newest tree, which must contain the whole tile. If the tree is too small,
// covering refreshes the head up to twice before returning an error.
func (d *DB) covering(ctx context.Context, tile tlog.Tile, o cacheapi.Options) (_ tlog.Tree, err error) {
	for try := range 3 {
		if try == 2 {
			err = work.Sleep(ctx, minRefreshInterval)
		}
		if try > 0 && err == nil {
			err = d.refresh(ctx, minRefreshInterval, o)
		}
		newest, headErr := d.current(ctx)
		if err = cmp.Or(err, headErr); err != nil {
			return tlog.Tree{}, err
		}
		if posOf(tile).width(newest.N) >= tile.W {
			return newest.Tree, nil
		}
		if try == 2 && tile.N > newest.N>>(tileHeight*(max(tile.L, 0)+1)) { // only now is the head newer than the request
			return tlog.Tree{}, d.tooFar(tile)
		}
	}
	return tlog.Tree{}, &cacheapi.Error{
		Reason: cacheapi.Broken, Source: d.name, RetryAfter: minRefreshInterval,
		Text: tile.Path() + " is not complete in the latest tree head known to this proxy" + otherTreeAdvice,
	}
}

func (d *DB) tooFar(tile tlog.Tile) error {
	return &cacheapi.Error{Reason: cacheapi.NotFound, Source: d.name, Text: tile.Path() + " is outside the tree"}
}

// stored returns a hash tile from memory or storage, or nil. It may use a wider tile's prefix.
func (d *DB) stored(ctx context.Context, tile tlog.Tile) []byte {
	size := tile.W * tlog.HashSize
	if data, ok := d.tiles.Get(posOf(tile)); ok && len(data) >= size {
		return data[:size:size]
	}
	for _, w := range d.widths(ctx, tile) {
		data := d.load(ctx, posOf(tile).at(w).Path())
		if len(data) == w*tlog.HashSize {
			d.tiles.Add(posOf(tile), data)
			return data[:size:size]
		}
	}
	return nil
}

// widths returns the widths at which to look for the tile in storage, in order: the requested
// width, the width in the newest tree and the full width. No others are needed, because a stored
// partial tile is refetched at its new width whenever the head advances.
func (d *DB) widths(ctx context.Context, tile tlog.Tile) []int {
	widths := []int{tile.W}
	if newest, err := d.current(ctx); err == nil {
		if w := posOf(tile).width(newest.N); w > tile.W && w < fullWidth {
			widths = append(widths, w)
		}
	}
	if tile.W < fullWidth {
		widths = append(widths, fullWidth)
	}
	return widths
}

// prove calls the read function with a HashReader that verifies hashes against tree. If stored
// tiles are corrupt, it retries with fetched ones. On success, the caller must call finish on the
// result.
func (d *DB) prove(ctx context.Context, tree tlog.Tree, o cacheapi.Options, read func(tlog.HashReader) error) (*tileReader, error) {
	r := &tileReader{ctx: ctx, db: d, options: o}
	err := read(tlog.TileHashReader(tree, r))
	if err != nil && r.err == nil && r.fromStore {
		d.log.WarnContext(ctx, "stored tiles do not match the tree, refetching", "err", err)
		r.finish(false)
		r = &tileReader{ctx: ctx, db: d, options: o, refetch: true}
		err = read(tlog.TileHashReader(tree, r))
	}
	if err == nil {
		return r, nil
	}
	r.finish(false)
	if r.err != nil {
		return nil, r.err
	}
	return nil, d.mismatch("tiles do not match the signed tree head", err)
}

// tileReader is the tlog.TileReader for one proof.
type tileReader struct {
	ctx     context.Context //nolint:containedctx // tlog.TileReader's methods take no context
	db      *DB
	options cacheapi.Options
	refetch bool // ignore stored and cached tiles
	proven  map[tilePos][]byte

	mu        sync.Mutex // guards the fields below while tiles are read concurrently
	fetched   []tlog.Tile
	fromStore bool
	err       error // first fetch error, as opposed to a verification failure
}

// Height implements tlog.TileReader.
func (r *tileReader) Height() int { return tileHeight }

// ReadTiles implements tlog.TileReader.
func (r *tileReader) ReadTiles(tiles []tlog.Tile) ([][]byte, error) {
	data := make([][]byte, len(tiles))
	var group sync.WaitGroup
	for i, tile := range tiles {
		group.Go(func() { data[i] = r.readTile(tile) })
	}
	group.Wait()
	return data, r.err
}

func (r *tileReader) readTile(tile tlog.Tile) []byte {
	if !r.refetch {
		if data := r.db.stored(r.ctx, tile); data != nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.fromStore = true
			return data
		}
	}
	data, err := r.db.shared(r.ctx, "fetch "+tile.Path(), r.options, func(ctx context.Context, o cacheapi.Options) ([]byte, error) {
		return r.db.fetchTile(ctx, tile, r.refetch, o)
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = cmp.Or(r.err, err)
	r.fetched = append(r.fetched, tile)
	return data
}

// SaveTiles implements tlog.TileReader. It only remembers the verified tiles; r.finish stores them.
func (r *tileReader) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	r.proven = make(map[tilePos][]byte, len(tiles))
	for i, tile := range tiles {
		r.proven[posOf(tile)] = data[i]
	}
}

// finish ends the proof. If keep is true, meaning the tree is trusted, it stores the fetched tiles.
func (r *tileReader) finish(keep bool) {
	var group sync.WaitGroup
	for _, tile := range r.fetched {
		group.Go(func() {
			if keep {
				r.keep(tile)
			}
			r.db.pending.Remove(tile)
		})
	}
	group.Wait()
}

func (r *tileReader) keep(tile tlog.Tile) {
	data := r.proven[posOf(tile)]
	if known, _ := r.db.tiles.Get(posOf(tile)); len(known) >= len(data) && !r.refetch {
		return // a concurrent verification has already stored the tile
	}
	r.db.save(r.ctx, tile.Path(), data, r.options)
	r.db.tiles.Add(posOf(tile), data)
}

// fetchTile fetches a hash tile without verifying it. Unless refetch is set, it may use a cache.
func (d *DB) fetchTile(ctx context.Context, tile tlog.Tile, refetch bool, o cacheapi.Options) ([]byte, error) {
	size := tile.W * tlog.HashSize
	fromBundle := readsImport(o)
	if data, ok := d.pending.Get(tile); ok && !refetch && !fromBundle {
		return data, nil
	}
	if data, _ := d.tiles.Get(posOf(tile)); len(data) >= size && !refetch {
		return data[:size:size], nil
	}
	data, got, err := d.fetchWide(ctx, tile, o)
	if err != nil {
		return nil, err
	}
	if len(data) != got.W*tlog.HashSize {
		return nil, d.broken("%s has %d bytes, expected %d", got.Path(), len(data), got.W*tlog.HashSize)
	}
	if !fromBundle {
		d.pending.Add(tile, data[:size])
	}
	return data[:size], nil
}

// fetchWide fetches a tile, or the full tile if a partial one is no longer served.
func (d *DB) fetchWide(ctx context.Context, tile tlog.Tile, o cacheapi.Options) ([]byte, tlog.Tile, error) {
	data, err := d.fetch(ctx, d.cfg.Fetch, tile.Path(), o)
	full := posOf(tile).at(fullWidth)
	reason := cacheapi.ReasonOf(err)
	notServed := err != nil && (reason.Absent() || reason == cacheapi.Denied)
	if !notServed || tile == full {
		return data, tile, err
	}
	if data, fullErr := d.fetch(ctx, d.cfg.Fetch, full.Path(), o); fullErr == nil {
		return data, full, nil
	}
	return nil, tile, err
}

func (d *DB) storedRecords(ctx context.Context, tile tlog.Tile) []byte {
	for _, w := range d.widths(ctx, tile) {
		if data, ok := cutRecords(d.load(ctx, posOf(tile).at(w).Path()), w, tile.W); ok {
			return data
		}
	}
	return nil
}

// provenRecords fetches a data tile, checks it against the verified hash tile and stores it.
func (d *DB) provenRecords(ctx context.Context, tile tlog.Tile, o cacheapi.Options) ([]byte, error) {
	hashes, err := d.proven(ctx, tilePos{0, tile.N}.at(tile.W), o)
	if err != nil {
		return nil, err
	}
	data, got, err := d.fetchWide(ctx, tile, o)
	if err != nil {
		return nil, err
	}
	data, ok := cutRecords(data, got.W, tile.W)
	if !ok {
		return nil, d.broken("%s does not contain %d records", got.Path(), got.W)
	}
	if !bytes.Equal(hashRecords(data), hashes) {
		return nil, d.mismatch(tile.Path()+" does not match the signed tree head", errRecordHash)
	}
	d.save(ctx, tile.Path(), data, o)
	return data, nil
}

// cutRecords returns the first n records of a data tile, in which each record ends with a blank
// line. ok is false unless the tile's number of records equals total.
func cutRecords(data []byte, total, n int) (prefix []byte, ok bool) {
	if bytes.Count(data, blankLine) != total || !bytes.HasSuffix(data, blankLine) {
		return nil, false
	}
	end := 0
	for range n {
		end += bytes.Index(data[end:], blankLine) + len(blankLine)
	}
	return data[:end], true
}

var (
	blankLine     = []byte("\n\n")
	errRecordHash = errors.New("record hash mismatch")
)

// hashRecords returns the hash tile for the records of a data tile.
func hashRecords(data []byte) (hashes []byte) {
	for record := range bytes.SplitSeq(bytes.TrimSuffix(data, blankLine), blankLine) {
		hash := tlog.RecordHash(append(bytes.Clone(record), '\n'))
		hashes = append(hashes, hash[:]...)
	}
	return hashes
}

// keepEdge stores the partial tiles of h's tree at their exact width in that tree. DB.Tile can
// derive them from wider ones, but a go command that reads the files directly (GOPROXY=file://)
// needs these exact names.
func (d *DB) keepEdge(ctx context.Context, h *head, o cacheapi.Options) {
	if _, ok := d.edges.Get(h.N); ok {
		return
	}
	complete := true
	for level := 0; h.N>>(tileHeight*level) > 0; level++ {
		p := tilePos{level, h.N >> (tileHeight * (level + 1))}
		w := p.width(h.N)
		if w == 0 || w == fullWidth || d.load(ctx, p.at(w).Path()) != nil {
			continue
		}
		if data := d.stored(ctx, p.at(w)); data != nil {
			d.save(ctx, p.at(w).Path(), data, o)
		} else {
			complete = false
		}
	}
	if complete {
		d.edges.Add(h.N, struct{}{})
	}
}
