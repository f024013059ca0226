package modpack

import (
	"math"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Report adds the notes of c to resp, up to about limit bytes. It counts the rest as unlisted.
func (c *Contents) Report(resp *ringmodv1.PublishResponse, limit int) {
	add := func(to *[]*ringmodv1.PublishedFile, notes []Note) {
		for _, n := range notes {
			if limit -= len(n.Path) + len(n.Reason); limit < 0 {
				resp.Unlisted++
				continue
			}
			*to = append(*to, &ringmodv1.PublishedFile{Path: strings.ToValidUTF8(n.Path, "\uFFFD"), Reason: n.Reason})
		}
	}
	add(&resp.Omitted, c.Omitted)
	add(&resp.Included, c.Included)
}

// Lines formats the files that resp reports, one per line and safe for a terminal.
func Lines(resp *ringmodv1.PublishResponse) (lines []string) {
	add := func(verb string, files []*ringmodv1.PublishedFile) {
		for _, f := range files {
			lines = append(lines, textfmt.Line(verb+" "+f.GetPath()+": "+f.GetReason(), math.MaxInt))
		}
	}
	add("omitted", resp.GetOmitted())
	add("included", resp.GetIncluded())
	if n := resp.GetUnlisted(); n > 0 {
		lines = append(lines, strconv.Itoa(int(n))+" more files are not listed; run 'ringmod publish --dry-run' to see all")
	}
	return lines
}
