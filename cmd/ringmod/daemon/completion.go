package daemon

import (
	"math"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/docindex"
)

// newPacer gives this node its share of the rate of background work, which grows with the limit on the rate of all requests.
func (b *base) newPacer() *completion.Pacer {
	return &completion.Pacer{
		SourceOf: func(path string) string { return string(b.upstream.SourceOf(path)) },
		Scale: func(source string) float64 {
			scale := max(b.HostRate/hostlimit.DefaultRate, 1)
			isProxy := egress.Source(source) == egress.Public || egress.Source(source) == egress.Private
			if isProxy && b.ExplicitHostRate() == 0 {
				scale = b.proxyLimitScale()
			}
			return hostlimit.Share(b.members.View(), b.ID) * scale
		},
		IsBusy: func(source string) bool {
			return slices.ContainsFunc(b.hosts.Reports(math.MaxInt), func(r hostlimit.Report) bool {
				return (r.Queue.Queued > 0 || r.State == hostlimit.Held) && b.servesSource(r.Host, egress.Source(source))
			})
		},
	}
}

// servesSource reports whether a host gets the requests for a source.
func (b *base) servesSource(host string, source egress.Source) bool {
	isPublic := slices.ContainsFunc(b.upstream.Entries(), func(entry string) bool { return strings.HasSuffix(entry, host) })
	switch source {
	case egress.Public:
		return isPublic
	case egress.Private:
		return slices.Contains(b.upstream.Hosts(), host) && strings.Contains(strings.ToLower(b.PrivateUpstream), host)
	default:
		return egress.Repository(strings.TrimSuffix(host, ":443")) == source
	}
}

func newDocumentIndex(disk Disk) *docindex.Index {
	return &docindex.Index{Names: disk.DocumentNames, Tables: disk.Tables(), Read: func(name string) ([]byte, error) {
		doc, err := disk.Document(name)
		return doc.Body, err
	}}
}

// indexedDocuments keeps an index up to date.
type indexedDocuments struct {
	store.Documents

	index *docindex.Index
}

func (d indexedDocuments) PutDocument(name string, doc store.Document) error {
	defer d.index.Update(name)
	return d.Documents.PutDocument(name, doc)
}
