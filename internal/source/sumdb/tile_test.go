package sumdb_test

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

func TestTilesMatchTheDatabaseWhenFetchedCachedOrReloaded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 70000)
	for _, rest := range []string{
		"tile/8/0/000", "tile/8/0/000.p/1", "tile/8/0/000.p/255", "tile/8/0/270", "tile/8/0/273.p/112",
		"tile/8/0/273.p/5", "tile/8/1/000", "tile/8/1/001.p/17", "tile/8/2/000.p/1",
		"tile/8/data/000", "tile/8/data/000.p/3", "tile/8/data/273.p/112", "tile/8/data/273.p/1",
	} {
		want, err := r.db.get(rest)
		if err != nil {
			t.Fatal(err)
		}
		for _, pass := range []string{"cold", "warm", "restarted"} {
			got, err := r.tile(rest)
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s, %s: %d bytes, %v, want %d bytes", rest, pass, len(got), err, len(want))
			}
			if pass == "warm" {
				r.restart()
			}
		}
	}
	r.checkStored()
}

func TestPartialTilesAreDerivedOfflineFromWiderStoredTiles(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 300)
	for _, rest := range []string{"tile/8/0/001.p/44", "tile/8/0/000", "tile/8/data/001.p/44", "tile/8/data/000"} {
		if _, err := r.tile(rest); err != nil {
			t.Fatal(err)
		}
	}
	before := r.remote.requests("")
	r.remote.set(down)
	for _, rest := range []string{"tile/8/0/001.p/7", "tile/8/0/000.p/200", "tile/8/data/001.p/7", "tile/8/data/000.p/200"} {
		r.restart()
		want, _ := r.db.get(rest)
		got, err := r.tile(rest)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v, want %d", rest, len(got), err, len(want))
		}
	}
	if got := r.remote.requests(""); got != before {
		t.Errorf("%d requests, want none", got-before)
	}
}

// A checksum database that is served from static files may delete a partial tile once the full tile
// exists.
func TestMissingPartialTileIsDerivedFromTheFullTile(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 200)
	r.lookup(1)
	frozen := r.heads.msgs[dbName]
	r.db.grow(t, 200, 300)
	r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
		tile, parseErr := tlog.ParseTilePath(rest)
		switch {
		case rest == "latest":
			return frozen, nil
		case parseErr == nil && tile.N == 0 && tile.W < 256 && tile.L <= 0:
			return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
		}
		return data, err
	})
	for _, rest := range []string{"tile/8/0/000.p/200", "tile/8/data/000.p/150"} {
		r.storage.files = make(map[string][]byte)
		r.restart()
		want, _ := r.db.get(rest)
		got, err := r.tile(rest)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v, want %d", rest, len(got), err, len(want))
		}
	}
	r.checkStored()
}

func TestRequestsForTilesBeyondTheTreeFetchTheTreeHeadAtMostOncePerSecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.db.grow(t, 0, 300)
		r.lookup(1)
		r.db.grow(t, 300, 600)
		if _, err := r.tile("tile/8/0/002.p/88"); err != nil {
			t.Errorf("the tree has grown: %v", err)
		}
		if got := r.remote.requests("latest"); got != 1 {
			t.Errorf("%d requests for the head, want 1", got)
		}
		r.db.grow(t, 600, 601) // the tree grows again within a second; a client may have this tree head from another node
		if _, err := r.tile("tile/8/0/002.p/89"); err != nil {
			t.Errorf("the tree has grown again: %v", err)
		}
		start, before := time.Now(), r.remote.requests("latest")
		for range 10 {
			_, err := r.tile("tile/8/0/002.p/90")
			checkReason(t, "tile just beyond the tree", err, cacheapi.Broken)
			_, err = r.tile("tile/8/0/999")
			checkReason(t, "tile far beyond the tree", err, cacheapi.NotFound)
			_, err = r.tile("tile/8/data/002.p/90")
			checkReason(t, "data tile just beyond the tree", err, cacheapi.Broken)
			time.Sleep(100 * time.Millisecond)
		}
		if got := r.remote.requests("latest") - before; time.Duration(got)*time.Second > time.Since(start) {
			t.Errorf("%d requests for the head in %v, want one a second", got, time.Since(start))
		}
		for _, rest := range []string{"tile/8/63/000", "tile/8/8/000.p/1", "tile/8/0/x999/x999/x999/x999/x999/999"} {
			before := r.remote.requests("")
			_, err := r.tile(rest)
			checkReason(t, rest, err, cacheapi.NotFound)
			if got := r.remote.requests(""); got != before {
				t.Errorf("%s: %d requests, want none", rest, got-before)
			}
		}
		other, err := target.ForSumdb("sum.golang.org", "tile/8/0/000")
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.Tile(t.Context(), other, cacheapi.Options{})
		checkReason(t, "another database", err, cacheapi.Malformed)
		time.Sleep(time.Minute)
		r.remote.set(down)
		if _, err := r.tile("tile/8/0/002.p/90"); err != errDown { //nolint:errorlint // the error must not be wrapped
			t.Errorf("remote down: %v, want its own error", err)
		}
	})
}

func TestTamperedDataTileIsRejectedAndNotStored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 300)
	tests := map[string]struct {
		tamper func([]byte) []byte
		want   cacheapi.Reason
	}{
		"altered": {func(d []byte) []byte { return bytes.Replace(d, []byte("h1:zip"), []byte("h1:bad"), 1) }, cacheapi.Mismatch},
		"cut":     {func(d []byte) []byte { return d[:len(d)-1] }, cacheapi.Broken},
		"doubled": {func(d []byte) []byte { return append(d, d...) }, cacheapi.Broken},
		"empty":   {func([]byte) []byte { return nil }, cacheapi.Broken},
		"newline": {func(d []byte) []byte { return append([]byte("\n\n"), d...) }, cacheapi.Broken},
	}
	for name, test := range tests {
		r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
			if tile, _ := tlog.ParseTilePath(rest); tile.L < 0 {
				return test.tamper(bytes.Clone(data)), err
			}
			return data, err
		})
		_, err := r.tile("tile/8/data/001.p/44")
		checkReason(t, name, err, test.want)
		if r.storage.snapshot()[fmt.Sprintf("sumdb/%s/tile/8/data/001.p/44", dbName)] != nil {
			t.Fatalf("%s: stored", name)
		}
	}
}

func TestTileThatStartsJustAfterARefreshIsServed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.db.grow(t, 0, 252)
		if _, err := r.tile("tile/8/0/000.p/252"); err != nil {
			t.Fatal(err)
		}
		r.db.grow(t, 252, 257)
		if _, err := r.tile("tile/8/0/001.p/1"); err != nil {
			t.Error(err)
		}
	})
}
