package usage

import (
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

func TestPackedClaimsAreSmallAndUnpackUnchanged(t *testing.T) {
	t.Parallel()
	claims := slices.Repeat([]int64{time.Now().UnixMilli()}, ring.Partitions)
	for p := 0; p < len(claims); p += 3 {
		claims[p] = noClaim
	}
	packed := packClaims(claims)
	if len(packed) > 1<<10 || !slices.Equal(unpackClaims(packed), claims) {
		t.Errorf("%d packed bytes unpack to %d claims", len(packed), len(unpackClaims(packed)))
	}
	if got := unpackClaims(packed[:len(packed)/2]); got != nil {
		t.Errorf("truncated data unpacks to %d claims", len(got))
	}
}
