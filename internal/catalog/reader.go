package catalog

import (
	"slices"
	"strings"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// SelectReader makes req ask for the downloads of the readers that name selects; see [KeepReader].
func SelectReader(req *ringmodv1.ListVersionsRequest, name string) {
	req.Reader, req.InUse, req.Readers, req.Downloads = name, true, true, true
}

// KeepReader removes the readers that name does not select, and the versions that then have none. A reader
// LINE:SUBJECT, which has signed in with a block of the token file, is also selected by either of its parts.
func KeepReader(versions []*ringmodv1.InventoryVersion, name string) []*ringmodv1.InventoryVersion {
	return slices.DeleteFunc(versions, func(v *ringmodv1.InventoryVersion) bool {
		v.Readers = slices.DeleteFunc(v.GetReaders(), func(r *ringmodv1.Reader) bool { return !SelectsReader(name, r) })
		return len(v.GetReaders()) == 0
	})
}

// SelectsReader reports whether [KeepReader] keeps r.
func SelectsReader(name string, r *ringmodv1.Reader) bool {
	line, subject, _ := strings.Cut(r.GetName(), ":")
	return name == r.GetName() || name == line || strings.EqualFold(name, subject)
}
