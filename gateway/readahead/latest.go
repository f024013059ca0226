package readahead

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// latestFiles tracks whether a client requests the .mod and .info of a module's latest version after its list.
// A client that has them in its module cache does not, so prefetching them would be wasted.
type latestFiles struct {
	served      versions // the latest version in each public list that the client has received
	mods, infos int      // how many of their files it has requested
}

func (l *latestFiles) observe(t target.Target) {
	switch {
	case l.served[t.Path] != t.Version:
	case t.Kind == target.Mod:
		l.mods++
	case t.Kind == target.Info:
		l.infos++
	}
}

// latestIn returns the latest version in a response to t, or "" if that is not a list with versions.
func latestIn(t target.Target, text []byte) string {
	if t.Kind != target.List {
		return ""
	}
	return resolve.FromList(t.Path, text, func(string, resolve.Files) []byte { return nil }).Authority()
}

// predictLatest predicts the requests that follow a prefetched list, whose latest version is m.
func (c *run) predictLatest(m module.Version) {
	if m.Version == "" {
		c.predictDocument(m.Path, target.Latest)
		return
	}
	l := &c.updates.latest
	if 3*l.mods > len(l.served) { // a third is enough, because the requests for files lag behind the lists
		c.predict(m, target.Mod, latestFile, 0)
	}
	if 3*l.infos > len(l.served) {
		c.predict(m, target.Info, latestFile, 0)
	}
}
