package bundle

import (
	"archive/tar"
	"bytes"
	"encoding/base64"
	"errors"
	"io"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/target"
)

// A bundle's tiles may belong to a larger tree than any of its lookups. The signed head of that tree is
// in a PAX comment of the first proof, as headPrefix + base64, because older releases reject other entries.
const (
	headRecord = "comment"
	headPrefix = "ringmod-head-v1 "
)

func encodeHead(head []byte) string { return headPrefix + base64.StdEncoding.EncodeToString(head) }

// decodeHead returns the unverified tree head in h, or nil.
func decodeHead(h *tar.Header) []byte {
	text, ok := strings.CutPrefix(h.PAXRecords[headRecord], headPrefix)
	if head, err := base64.StdEncoding.DecodeString(text); ok && err == nil {
		return head
	}
	return nil
}

// readHead sets f.head. The content remains readable.
func (f *file) readHead() error {
	f.head = decodeHead(f.header)
	if f.Kind != target.SumdbLookup || f.size > cacheapi.MaxText {
		return nil
	}
	data, err := io.ReadAll(f.content)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errBundleTruncated
	}
	_, _, head, _ := tlog.ParseRecord(data)
	f.head, f.content = treelink.Newer(f.head, head), bytes.NewReader(data)
	return err
}
