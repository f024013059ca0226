package clusterkey

import (
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/config/pemfile"
)

// AutomaticCluster is the cluster name in automatic keys and their certificates, whatever --cluster is.
const AutomaticCluster = "automatic.localhost"

// automaticBlockType differs from blockType, so that no member accepts the file as its cluster key.
const automaticBlockType = "RINGMOD AUTOMATIC KEY"

// ErrAutomatic is wrapped by the error of Parse for a file of automatic keys.
var ErrAutomatic = errors.New("has automatic keys, which are only for loopback addresses: use the keys from 'ringmod init'")

// NewAutomatic returns the text of a file with new keys for all roles. Nobody rotates them, so they
// do not expire, and do not depend on the clock at their creation.
func NewAutomatic() ([]byte, error) {
	always := validity{from: time.Unix(0, 0), to: time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC)}
	parts, err := newGeneration(AutomaticCluster, 1, always)
	if err != nil {
		return nil, err
	}
	set := firstSet(AutomaticCluster, func(role Role) *Generation { return parts[role] })
	var text []byte
	for _, role := range Roles() {
		data, err := set[role].marshal()
		if err != nil {
			return nil, err
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: automaticBlockType, Bytes: withChecksum(data)})...)
	}
	return text, nil
}

// ParseAutomatic parses a result of NewAutomatic.
func ParseAutomatic(text []byte) (Set, error) {
	blocks, err := pemfile.Blocks(text, automaticBlockType)
	if err != nil {
		return nil, err
	}
	set := make(Set)
	for _, block := range blocks {
		k, err := decode(block)
		if err != nil {
			return nil, err
		}
		if k.Cluster != AutomaticCluster || k.Step() != Settled {
			return nil, fmt.Errorf("the %s key is not an automatic one", k.Role)
		}
		set[k.Role] = k
	}
	return set, set.Check()
}

func isAutomatic(text []byte) bool {
	blocks, _ := pemfile.Blocks(text, automaticBlockType)
	return len(blocks) > 0
}
