package identity

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// ErrRetiredKey means that a key file is from before a rotation that this member has taken part in.
var ErrRetiredKey = errors.New("has a retired generation")

// retiredFormat is the content of Config.RetiredFile: the key series, and its oldest trusted generation.
const retiredFormat = "%s %d\n"

// checkRetired returns an error if key trusts a retired generation, or is so old that the other members
// could not authenticate to its holder. previous is the material in use, or nil at startup.
func (cfg *Config) checkRetired(key *clusterkey.Key, previous *material) error {
	oldest := key.Generations[0].Number
	switch recorded := cfg.oldestTrusted(key); {
	case previous != nil && (oldest < previous.key.Generations[0].Number || key.Newest().Number < previous.key.Active.Number):
		return fmt.Errorf("%s %w (%d), and this member uses %d: copy the current %s.key", cfg.KeyFile, ErrRetiredKey, oldest, previous.key.Active.Number, key.Role)
	case oldest < recorded:
		return fmt.Errorf("%s %w (%d), and this member has moved to %d: copy the current %s.key or, to trust the old one again, delete %s",
			cfg.KeyFile, ErrRetiredKey, oldest, recorded, key.Role, cfg.RetiredFile)
	}
	return nil
}

// oldestTrusted returns the recorded generation for the series of key, or else 1.
func (cfg *Config) oldestTrusted(key *clusterkey.Key) (number int) {
	var series string
	data, err := sysfile.ReadFile(cfg.RetiredFile)
	if err == nil {
		_, err = fmt.Sscanf(string(data), retiredFormat, &series, &number)
	}
	if err != nil || series != Fingerprint(key.Series[:]) {
		return 1
	}
	return number
}

// recordRetired updates RetiredFile for key, which may be nil.
func (cfg *Config) recordRetired(key *clusterkey.Key) {
	if key == nil || cfg.RetiredFile == "" || key.Generations[0].Number <= cfg.oldestTrusted(key) {
		return
	}
	dir, text := filepath.Dir(cfg.RetiredFile), fmt.Appendf(nil, retiredFormat, Fingerprint(key.Series[:]), key.Generations[0].Number)
	if err := cmp.Or(os.MkdirAll(dir, 0o700), sysfile.WriteAtomic(cfg.RetiredFile, text, 0o600)); err != nil {
		cfg.Logger.Warn("cannot record the retired key generations, so a restart would accept them", "path", cfg.RetiredFile, "err", err)
	}
	_ = sysfile.SyncDir(dir) // not every file system supports it
}
