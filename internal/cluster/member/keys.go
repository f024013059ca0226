package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/internal/config/gossipkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// keyring keeps a memberlist.Keyring in sync with the source of the keys.
type keyring struct {
	load func() ([][]byte, error)
	log  *slog.Logger
	ring *memberlist.Keyring

	mu      sync.Mutex // guards the fields below and serializes changes to k.ring
	ids     []string   // identifies the keys that were last applied
	failure string     // the error of the last periodic reload, or ""
}

// openKeyring loads the keys that cfg configures. It returns nil if there are none.
func openKeyring(cfg Config) (*keyring, error) {
	k := &keyring{load: cfg.Keys, log: cfg.Logger}
	if k.load == nil {
		if cfg.KeyFile == "" {
			return nil, nil // gossip is not encrypted
		}
		k.load = func() ([][]byte, error) { return gossipkey.Read(cfg.KeyFile) }
	}
	var err error
	if k.ring, err = memberlist.NewKeyring(nil, nil); err != nil {
		return nil, err
	}
	return k, k.reload()
}

// KeyStatus identifies the gossip keys that are loaded.
func (m *Membership) KeyStatus() *ringmodv1.KeyStatus {
	if m.keys == nil {
		return &ringmodv1.KeyStatus{}
	}
	m.keys.mu.Lock()
	defer m.keys.mu.Unlock()
	return &ringmodv1.KeyStatus{GossipKeys: m.keys.ids, ReloadError: m.keys.failure}
}

// refresh reloads the keys, and logs each new error once.
func (k *keyring) refresh(ctx context.Context) {
	err := k.reload()
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case err == nil:
		k.failure = ""
	case err.Error() != k.failure:
		k.failure = err.Error()
		k.log.ErrorContext(ctx, "failed to reload gossip keys, keeping the previous ones", "err", err)
	}
}

func (k *keyring) reload() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	keys, err := k.load()
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		return errors.New("the list of gossip keys is empty")
	}
	ids := sliceutil.Unique(sliceutil.Map(keys, identity.Fingerprint))
	if slices.Equal(ids, k.ids) {
		return nil
	}
	if err := k.apply(keys); err != nil {
		return fmt.Errorf("changing gossip keys: %w", err)
	}
	if k.ids != nil {
		k.log.Info("gossip keys changed", "uses", ids[0], "trusts", ids)
	}
	k.ids = ids
	return nil
}

// apply sets the keyring's keys to want, with want[0] as the primary. It only ever removes the last
// key, because memberlist removes in place and a concurrent decryption would see keys shift.
func (k *keyring) apply(want [][]byte) error {
	err := k.addAll(want)
	if err == nil {
		err = k.ring.UseKey(want[0])
	}
	unwanted := func(key []byte) bool {
		return !slices.ContainsFunc(want, func(w []byte) bool { return bytes.Equal(w, key) })
	}
	for keys := k.ring.GetKeys(); err == nil && slices.ContainsFunc(keys, unwanted); keys = k.ring.GetKeys() {
		err = k.ring.RemoveKey(keys[len(keys)-1])
	}
	return errors.Join(err, k.addAll(want)) // restore any wanted keys that the loop removed because they followed an unwanted one
}

func (k *keyring) addAll(keys [][]byte) error {
	for _, key := range keys {
		if err := k.ring.AddKey(key); err != nil {
			return err
		}
	}
	return nil
}
