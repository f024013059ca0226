// Package keepwire converts the marks of kept versions to and from their protocol messages.
package keepwire

import (
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Encode returns nil for the zero mark.
func Encode(m store.KeepMark) *ringmodv1.KeepMark {
	if m.IsZero() {
		return nil
	}
	return &ringmodv1.KeepMark{Since: m.Since, Imported: m.Imported}
}

// Decode returns the zero mark for nil.
func Decode(m *ringmodv1.KeepMark) store.KeepMark {
	return store.KeepMark{Since: m.GetSince(), Imported: m.GetImported()}
}
