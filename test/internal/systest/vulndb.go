package systest

import (
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

// VulnDBModule returns the vulnerability database as a module. With a fake upstream, that is the only
// default source. Nodes load it at its first use, whereas they load a source in --vulndb at startup.
func VulnDBModule(modified time.Time, records ...vulndbtest.Record) upstreamtest.Module {
	m := upstreamtest.Module{
		Path:    "golang.org/x/vulndb",
		Version: module.PseudoVersion("v0", "", modified, "0123456789ab"),
		Time:    modified.UTC().Truncate(time.Second),
		Files:   map[string]string{},
	}
	for _, r := range records {
		m.Files["data/osv/"+r.ID+".json"] = string(r.JSON())
	}
	return m
}
