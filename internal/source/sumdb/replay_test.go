package sumdb_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	xsumdb "golang.org/x/mod/sumdb"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// The test first stores lookups while the database grows. The go command's checksum client must
// then be able to verify the stored records without any request to the database.
func TestStoredLookupsCanBeVerifiedOfflineInAnyOrder(t *testing.T) {
	t.Parallel()
	for _, start := range []int{0, 1, 255, 65100} {
		t.Run(fmt.Sprint(start), func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(uint64(start), 1))
			r := newRig(t)
			known := r.warm(rnd, start)
			r.checkStored()
			before := r.remote.requests("")
			r.remote.set(down)
			for round := range 30 {
				if round%3 == 0 {
					r.restart()
				}
				r.replay(rnd, known)
			}
			if got := r.remote.requests(""); got != before {
				t.Errorf("%d requests to the remote, want none", got-before)
			}
		})
	}
}

// warm looks up modules and returns their indexes. Between lookups, the database grows by up to 400
// records. Some responses are delayed, so that they carry an outdated head.
func (r *rig) warm(rnd *rand.Rand, size int) (known []int) {
	r.db.grow(r.t, 0, size)
	late := make(map[string][]byte)
	r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
		r.remote.mu.Lock()
		defer r.remote.mu.Unlock()
		if old := late[rest]; old != nil {
			return old, nil
		}
		return data, err
	})
	for range 40 {
		i := rnd.IntN(size + 1)
		if rnd.IntN(3) == 0 { // save the current response and serve it later, when its head is outdated
			rest := "lookup/" + mod(i).String()
			data, err := r.db.get(rest)
			if err != nil {
				r.t.Fatal(err)
			}
			r.remote.mu.Lock()
			late[rest] = data
			r.remote.mu.Unlock()
		} else {
			r.lookup(i)
		}
		known = append(known, i)
		grown := size + 1 + rnd.IntN(400)
		r.db.grow(r.t, size, grown)
		size = grown
		if rnd.IntN(8) == 0 {
			r.restart()
		}
	}
	for _, i := range known {
		r.lookup(i)
	}
	return known
}

// replay looks up and verifies a random subset of the modules in known, using a new instance of the
// go command's checksum client. The lookups run in random order, some of them concurrently.
func (r *rig) replay(rnd *rand.Rand, known []int) {
	r.t.Helper()
	c := xsumdb.NewClient(&client{rig: r})
	lookup := func(i int) {
		m := mod(i)
		lines, err := c.Lookup(m.Path, m.Version)
		if want := m.Path + " " + m.Version + " h1:zip" + m.Path; err != nil || len(lines) != 1 || lines[0] != want {
			r.t.Errorf("replaying %v: %q, %v, want %q", m, lines, err, want)
		}
	}
	order := rnd.Perm(len(known))
	order = order[:1+rnd.IntN(len(order))]
	half := rnd.IntN(len(order))
	for _, k := range order[:half] {
		lookup(known[k])
	}
	var group sync.WaitGroup
	for _, k := range order[half:] {
		group.Go(func() { lookup(known[k]) })
	}
	group.Wait()
}

func TestStoredLookupsCanBeVerifiedOfflineAfterALostTreeHeadIsReplaced(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(7, 7))
	r := newRig(t)
	known := r.warm(rnd, 300)
	clear(r.heads.msgs)
	r.restart()
	r.remote.set(nil)
	r.db.grow(t, 20000, 21000)
	known = append(known, 20500)
	r.lookup(20500) // no stored record has been verified against this new head
	for _, i := range known {
		r.lookup(i)
	}
	r.remote.set(down)
	for range 10 {
		r.replay(rnd, known)
	}
}

// A go command that reads the stored files directly verifies each record against the tree head in
// that record's lookup response. That tree's partial tiles must therefore be stored, even if the
// latest head advanced during the lookup.
func TestPartialTilesAreStoredEvenIfTheHeadAdvancesDuringALookup(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 300)
	var once sync.Once
	r.storage.onRead = func(name string) {
		if name == "sumdb/"+dbName+"/tile/8/1/000.p/1" {
			once.Do(func() {
				r.db.grow(t, 300, 1000)
				if _, err := r.Latest(t.Context(), cacheapi.Options{}); err != nil {
					t.Error(err)
				}
			})
		}
	}
	r.lookup(1)
	r.lookup(2)
	stored := r.storage.snapshot()
	for _, tile := range []string{"tile/8/0/001.p/44", "tile/8/1/000.p/1"} {
		if stored["sumdb/"+dbName+"/"+tile] == nil {
			t.Errorf("%s is not stored", tile)
		}
	}
}
