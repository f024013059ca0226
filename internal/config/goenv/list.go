package goenv

import (
	"cmp"
	"path"
	"path/filepath"
	"strings"
)

// Entry is an entry of a GOPROXY list.
type Entry struct {
	Text string // without surrounding space
	// Sep is the separator after the entry, or "" at the end of the list. After ",", the go command
	// tries the next entry on 404 and 410; after "|", on any error.
	Sep string
}

// IsProxy reports whether e is neither "direct" nor "off". The go command ignores all entries after those.
func (e Entry) IsProxy() bool { return e.Text != "direct" && e.Text != "off" }

// Split returns the non-empty entries of a GOPROXY list, without validating them.
func Split(list string) (entries []Entry) {
	for list != "" {
		text, sep, rest := list, "", ""
		if i := strings.IndexAny(list, ",|"); i >= 0 {
			text, sep, rest = list[:i], list[i:i+1], list[i+1:]
		}
		if text = strings.TrimSpace(text); text != "" {
			entries = append(entries, Entry{text, sep})
		}
		list = rest
	}
	return entries
}

// Join returns the list of entries. It omits the last separator, and writes "," for a missing one.
func Join(entries []Entry) string {
	var list strings.Builder
	for i, e := range entries {
		list.WriteString(e.Text)
		if i < len(entries)-1 {
			list.WriteString(cmp.Or(e.Sep, ","))
		}
	}
	return list.String()
}

// WithScheme adds https:// to an entry that looks like a host name, as the go command does.
func WithScheme(text string) string {
	if strings.ContainsAny(text, ".:/") && !strings.Contains(text, ":/") && !filepath.IsAbs(text) && !path.IsAbs(text) {
		return "https://" + text
	}
	return text
}
