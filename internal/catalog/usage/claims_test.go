package usage

import (
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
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

// failingTable loses a row at the first read after armed is set.
type failingTable struct {
	table.DB

	armed  bool
	damage table.Damage
}

func (f *failingTable) Damage(string) table.Damage { return f.damage }

func (f *failingTable) Get(name string, keys ...string) ([][]byte, error) {
	if f.armed && name != Table {
		f.damage = 1
	}
	return f.DB.Get(name, keys...)
}

func TestClaimsAreRefusedIfARowIsLostWhileTheyArrive(t *testing.T) {
	t.Parallel()
	nodes, _ := newCluster(t, ring.Active)
	cfg := nodes["n1"].cfg
	db := &failingTable{DB: cfg.Store.db}
	cfg.Store = NewStore(db)
	r := NewReplicator(cfg)
	db.armed = true
	_, err := r.RecordUsage(t.Context(), &ringmodv1.RecordUsageRequest{Sender: "n2", Claims: packClaims(slices.Repeat([]int64{always}, ring.Partitions))})
	if gaps := Losses([]*ringmodv1.DownloadLedger{r.Ledger()}, 0); err == nil || len(gaps) == 0 {
		t.Errorf("got %v and the gaps %v", err, gaps)
	}
}
