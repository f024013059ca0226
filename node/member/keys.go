package member

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// keyring keeps a memberlist.Keyring in sync with a key file.
type keyring struct {
	path string
	log  *slog.Logger
	ring *memberlist.Keyring

	mu      sync.Mutex // guards the text field and serializes changes to k.ring
	text    []byte     // the file content that was last applied
	lastErr string     // kept so that an error is logged only once; used only by refresh
}

func openKeyring(path string, log *slog.Logger) (*keyring, error) {
	ring, err := memberlist.NewKeyring(nil, nil)
	if err != nil {
		return nil, err
	}
	k := &keyring{path: path, log: log, ring: ring}
	return k, k.reload()
}

func (k *keyring) refresh(ctx context.Context) {
	before := k.primary()
	err := k.reload()
	switch {
	case err == nil:
		k.lastErr = ""
		if !bytes.Equal(before, k.primary()) {
			k.log.InfoContext(ctx, "gossip key changed", "file", k.path)
		}
	case err.Error() != k.lastErr:
		k.lastErr = err.Error()
		k.log.ErrorContext(ctx, "failed to reload gossip keys, keeping the previous ones", "err", err)
	}
}

func (k *keyring) primary() []byte { return k.ring.GetPrimaryKey() }

func (k *keyring) reload() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	text, err := textfile.PEM.ReadFile(k.path)
	if err != nil {
		return fmt.Errorf("--gossip-key-file: %w", err)
	}
	if k.text != nil && bytes.Equal(text, k.text) {
		return nil
	}
	keys, err := parseKeys(string(textfile.Decode(text)))
	if err != nil {
		return fmt.Errorf("--gossip-key-file: %s: %w", k.path, err)
	}
	if err := k.apply(keys); err != nil {
		return fmt.Errorf("changing gossip keys: %w", err)
	}
	k.text = text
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

func parseKeys(text string) ([][]byte, error) {
	var keys [][]byte
	n := 0
	for line := range strings.Lines(text) {
		n++
		line = strings.Trim(line, "[], \t\n") // also accept the JSON lists of Consul and Serf keyrings
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, err := parseKey(textfile.Value(line))
		if err != nil {
			return nil, fmt.Errorf("line %d %w", n, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("no key found: copy the file from another member, or run 'ringmod certs DIR' for a new cluster")
	}
	return keys, nil
}

// parseKey decodes a key in standard or URL-safe base64, with optional padding, or else in hex.
func parseKey(text string) ([]byte, error) {
	digits := strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(text, "="))
	key, base64Err := base64.RawStdEncoding.DecodeString(digits)
	if base64Err == nil && memberlist.ValidateKey(key) == nil {
		return key, nil
	}
	if fromHex, err := hex.DecodeString(text); err == nil && memberlist.ValidateKey(fromHex) == nil {
		return fromHex, nil
	}
	problem := "is not base64"
	if base64Err == nil {
		problem = fmt.Sprintf("decodes to %d bytes, not 16, 24 or 32", len(key))
	}
	return nil, fmt.Errorf("%s: the key is corrupt or truncated; copy it from another member, because a new key would not match theirs", problem)
}
