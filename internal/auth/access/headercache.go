package access

import (
	"hash/maphash"

	"github.com/ringmod/ringmod/internal/work/lru"
)

const (
	minSignInHeader = 200 // bytes; no sign-in token is shorter
	maxCachedHeader = 4 << 10
)

// headerCache has the identities of accepted sign-in tokens by their Authorization value, which saves decoding and
// hashing it. Values are compared only if their seeded hashes are equal, so timing does not help to guess one.
type headerCache struct {
	seed    maphash.Seed
	entries lru.Cache[uint64, cachedHeader]
}

type cachedHeader struct {
	header string
	id     identity
}

func newHeaderCache() *headerCache {
	return &headerCache{maphash.MakeSeed(), lru.New[uint64, cachedHeader](maxVerified)}
}

func (c *headerCache) get(header string) identity {
	if len(header) < minSignInHeader {
		return nil
	}
	e, _ := c.entries.Peek(maphash.String(c.seed, header)) // unlike Get, it takes only a read lock
	if e.header != header || e.id[0].expired() {
		return nil
	}
	return e.id
}

// add keeps id until id[0].expires.
func (c *headerCache) add(header string, id identity) {
	if len(header) <= maxCachedHeader {
		c.entries.Add(maphash.String(c.seed, header), cachedHeader{header, id})
	}
}
