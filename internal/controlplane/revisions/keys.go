package revisions

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	keyInterval = 24 * time.Hour // between new signing keys
	keySize     = 32
	maxKeys     = 64
)

// keyring is a set of signing keys, oldest first. It is never modified.
type keyring []*ringmodv1.SigningKey

func created(k *ringmodv1.SigningKey) time.Time { return k.GetCreated().AsTime() }

func (r keyring) ids() []uint64 { return sliceutil.Map(r, (*ringmodv1.SigningKey).GetId) }

// with returns the keys of r and more that have neither expired nor been revoked.
func (r keyring) with(more []*ringmodv1.SigningKey) (valid keyring) {
	all := slices.Concat(r, more)
	slices.SortStableFunc(all, func(a, b *ringmodv1.SigningKey) int {
		return cmp.Or(created(a).Compare(created(b)), cmp.Compare(a.GetId(), b.GetId()))
	})
	for _, k := range all {
		usable := len(k.GetSecret()) == keySize && time.Since(created(k)) < gatewayconfig.KeyLifetime
		switch {
		case !usable || slices.Contains(valid.ids(), k.GetId()):
		case k.GetRevokesEarlier():
			valid = keyring{k}
		case len(valid) < maxKeys:
			valid = append(valid, k)
		}
	}
	return valid
}

func (r keyring) needsKey() bool {
	return len(r) == 0 || time.Since(created(r[len(r)-1])) >= keyInterval
}

// next returns a key that is later than all of r, even if this clock is behind.
func (r keyring) next(revoke bool) *ringmodv1.SigningKey {
	random := make([]byte, keySize+8)
	_, _ = rand.Read(random) // documented to never fail
	at := time.Now()
	if len(r) > 0 && !at.After(created(r[len(r)-1])) {
		at = created(r[len(r)-1]).Add(time.Nanosecond)
	}
	return &ringmodv1.SigningKey{Id: binary.BigEndian.Uint64(random[keySize:]), Secret: random[:keySize], Created: timestamppb.New(at), RevokesEarlier: revoke}
}
