// Package gossipkey reads the file of gossip keys that --gossip-key-file names.
package gossipkey

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// Read returns the keys in a file that has one per line. There is at least one.
func Read(name string) ([][]byte, error) {
	text, err := textfile.PEM.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("--gossip-key-file: %w", err)
	}
	keys, err := parseKeys(string(textfile.Decode(text)))
	if err != nil {
		return nil, fmt.Errorf("--gossip-key-file: %s: %w", name, err)
	}
	return keys, nil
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
	if base64Err == nil && isAESKey(key) {
		return key, nil
	}
	if fromHex, err := hex.DecodeString(text); err == nil && isAESKey(fromHex) {
		return fromHex, nil
	}
	problem := "is not base64"
	if base64Err == nil {
		problem = fmt.Sprintf("decodes to %d bytes, not 16, 24 or 32", len(key))
	}
	return nil, fmt.Errorf("%s: the key is corrupt or truncated; copy it from another member, because a new key would not match theirs", problem)
}

func isAESKey(key []byte) bool { return len(key) == 16 || len(key) == 24 || len(key) == 32 }
