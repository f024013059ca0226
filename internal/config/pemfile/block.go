package pemfile

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	markerPattern = regexp.MustCompile(`-----(?:BEGIN|END) ([^-\n]+)-----`)
	escapedBreak  = regexp.MustCompile(`(?:\\r)?\\n`)
	commentLine   = regexp.MustCompile(`(?m)^[ \t]*[#;].*`)
)

// block is the content between a BEGIN line and its END line.
type block struct {
	kind      string
	encrypted bool
	data      []byte // DER, unless it is encrypted
}

// parseBlocks returns the PEM blocks in text, which may be indented, lack line breaks or have them escaped as in JSON. Unlike
// pem.Decode, it reports a damaged block instead of skipping it.
func parseBlocks(text []byte) (all []block, err error) {
	text = commentLine.ReplaceAll(text, nil)
	for pair := range slices.Chunk(markerPattern.FindAllSubmatchIndex(text, -1), 2) {
		var b *pem.Block
		begin, end := pair[0], pair[len(pair)-1]
		if len(pair) == 2 {
			lines := [][]byte{text[begin[0]:begin[1]], bytes.TrimSpace(escapedBreak.ReplaceAll(text[begin[1]:end[0]], []byte("\n"))), text[end[0]:end[1]]}
			b, _ = pem.Decode(bytes.Join(lines, []byte("\n")))
		}
		if b == nil || len(b.Bytes) == 0 {
			return nil, fmt.Errorf("line %d: the %s is truncated or damaged: copy it again, from its BEGIN line to its END line",
				1+bytes.Count(text[:begin[0]], []byte("\n")), bytes.ToLower(text[begin[2]:begin[3]]))
		}
		all = append(all, block{kind: b.Type, encrypted: hasPassphrase(b), data: b.Bytes})
	}
	return all, nil
}

func hasPassphrase(b *pem.Block) bool {
	return b.Type == "ENCRYPTED PRIVATE KEY" || strings.HasSuffix(b.Headers["Proc-Type"], "ENCRYPTED")
}

// IsEncrypted reports whether the first PEM block of text is a private key that has a passphrase.
func IsEncrypted(text []byte) bool {
	block, _ := pem.Decode(text)
	if block == nil {
		return false
	}
	if cipher, ok := bytes.CutPrefix(block.Bytes, []byte("openssh-key-v1\x00")); ok {
		return !bytes.HasPrefix(cipher, []byte("\x00\x00\x00\x04none")) // a string with its length
	}
	return hasPassphrase(block)
}
