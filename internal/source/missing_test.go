package source

import (
	"cmp"
	"context"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

// storedModule is a node that has listed and stored only example.com/org/m.
type storedModule struct{ pkgpath.Paths }

func (storedModule) IsStored(path string) bool                       { return path == "example.com/org/m" }
func (s storedModule) WasListed(_ context.Context, path string) bool { return s.IsStored(path) }
func (storedModule) IsAboveModule(t target.Target) bool              { return t.Path == "example.com/org" }

func TestProxyThatLacksUnrelatedModulesHasFailedRatherThanDroppedAListedOne(t *testing.T) {
	t.Parallel()
	const list, downloads, typos = "example.com/org/m/@v/list", "a.test/@v/v1.0.0.mod b.test/@v/v1.0.0.zip ", "a.test/@v/list b.test/@v/list "
	for name, tt := range map[string]struct {
		requests, source string
		delivered, empty bool
		failed           bool // the last request
	}{
		"one module":             {requests: list},
		"list":                   {requests: downloads + list, failed: true},
		"@latest":                {requests: downloads + "example.com/org/m/@latest", failed: true},
		"version":                {requests: downloads + "example.com/org/m/@v/v1.9.0.mod"},
		"never listed":           {requests: downloads + "c.test/@v/list", delivered: true},
		"not a proxy":            {requests: downloads + list, source: "direct"},
		"lists after a restart":  {requests: typos + list},
		"lists after a download": {requests: typos + list, delivered: true, failed: true},
		"lists on an empty node": {requests: typos + list, empty: true, failed: true},
		"packages":               {requests: "a.test/@v/list example.com/org/m/a/@v/list example.com/org/m/b/@v/list " + list, delivered: true},
		"above a module":         {requests: "a.test/@v/list example.com/org/@v/list " + list, delivered: true},
		"probe":                  {requests: "a.test/@v/list " + egress.PublicProbe + "/@v/list " + list, delivered: true},
	} {
		m := Missing{Records: outcomes.NewTable(), Proxies: []string{"proxy"}, Paths: func() pkgpath.Paths { return storedModule{} }, IsEmpty: func() bool { return tt.empty }}
		if tt.delivered {
			(&outcomes.Delivery{Record: m.Records.Of("proxy")}).Accept()
		}
		var err error
		for file := range strings.FieldsSeq(tt.requests) {
			err = m.examine(t.Context(), target.MustParse(file), &cacheapi.Error{Reason: cacheapi.NotFound, Source: cmp.Or(tt.source, "proxy")})
		}
		if want := map[bool]cacheapi.Reason{false: cacheapi.NotFound, true: cacheapi.Broken}[tt.failed]; cacheapi.ReasonOf(err) != want {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
}
