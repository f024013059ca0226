package content

import (
	"errors"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Key identifies a file for as long as its content must stay the same: from one purge to the next.
type Key struct {
	Module module.Version
	Kind   target.Kind // Zip or Mod
	Epoch  uint64      // of the last purge or lift that covers the file; 0 if there was none
}

// ZipKey returns the key of m's zip before any purge.
func ZipKey(m module.Version) Key { return Key{Module: m, Kind: target.Zip} }

const modSuffix = "/go.mod"

// EncodeVersion returns everything but the module path, as VERSION[/go.mod][/EPOCH]. Files and
// messages store a key in this form.
func (k Key) EncodeVersion() string {
	text := k.Module.Version
	if k.Kind == target.Mod {
		text += modSuffix
	}
	if k.Epoch > 0 {
		text += "/" + strconv.FormatUint(k.Epoch, 10)
	}
	return text
}

// DecodeKey reverses EncodeVersion. An invalid suffix remains in the version, where Check finds it.
func DecodeKey(path, encoded string) Key {
	k := ZipKey(module.Version{Path: path, Version: encoded})
	if i := strings.LastIndexByte(encoded, '/'); i >= 0 {
		digits := encoded[i+1:]
		if epoch, err := strconv.ParseUint(digits, 10, 64); err == nil && digits[0] != '0' {
			k.Module.Version, k.Epoch = encoded[:i], epoch
		}
	}
	if version, ok := strings.CutSuffix(k.Module.Version, modSuffix); ok {
		k.Module.Version, k.Kind = version, target.Mod
	}
	return k
}

// String returns MODULE@ followed by the result of EncodeVersion.
func (k Key) String() string { return k.Module.Path + "@" + k.EncodeVersion() }

// Check fails unless k has a valid module path and a canonical version.
func (k Key) Check() error {
	m := k.Module
	if module.Check(m.Path, m.Version) != nil || module.CanonicalVersion(m.Version) != m.Version {
		return errors.New("invalid module path or version")
	}
	return nil
}
