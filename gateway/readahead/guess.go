package readahead

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// class is how a guess stands in line.
type class uint8

const (
	likelyFile     class = iota // small, and as good as certain
	tentativeMod                // a go.mod of which the main module may want another version
	likelyZip                   // as good as certain
	deferredInfo                // small, and wanted once the module graph is read
	speculativeZip              // zips that may be wanted
	numClasses
)

// guess is an object that a client may ask for.
type prediction struct {
	target   target.Target
	class    class
	depth    int   // of requirements
	estimate int64 // bytes that a risky one may have
}

// window is how many guesses of a class may be fetched that no client has asked for yet.
type window struct{ size, limit int }

// start has the windows of a new run.
var initialWindows = [numClasses]window{likelyFile: {256, 1024}, tentativeMod: {256, 1024}, likelyZip: {48, 512}, deferredInfo: {512, 1024}, speculativeZip: {64, 256}} //nolint:gochecknoglobals // constant

// won widens the window after a client has asked for what was guessed.
func (w *window) grow() { w.size = min(w.size+4, w.limit) }

// line is what a run may want, class by class.
type predictions struct {
	requested map[string]bool // by clients
	queues    [numClasses][]prediction
	windows   [numClasses]window
}

func newPredictions() predictions {
	return predictions{requested: make(map[string]bool), windows: initialWindows}
}

// expect puts a file of m in line.
func (l *predictions) predict(m module.Version, kind target.Kind, priority class, depth int) {
	l.put(m, kind, prediction{class: priority, depth: depth})
}

// gamble puts the zip of m in line, if it may be wanted and has about that many bytes.
func (l *predictions) speculate(m module.Version, bytes int64) {
	l.put(m, target.Zip, prediction{class: speculativeZip, estimate: bytes})
}

func (l *predictions) put(m module.Version, kind target.Kind, p prediction) {
	t, err := target.ForVersion(m, kind)
	if err == nil && !l.requested[t.String()] && len(l.queues[p.class]) < maxNames {
		p.target = t
		l.queues[p.class] = append(l.queues[p.class], p)
	}
}

// next takes the next guess that is worth a fetch: skip reports those that are not, and dares
// whether a risky one may be tried.
func (l *predictions) next(skip func(prediction) bool, canAfford func(size int64) bool) (prediction, bool) {
	for class := range l.queues {
		for l.windows[class].size > 0 && len(l.queues[class]) > 0 {
			p := l.queues[class][0]
			if p.estimate > 0 && !canAfford(p.estimate) {
				break
			}
			l.queues[class] = l.queues[class][1:]
			if l.requested[p.target.String()] || skip(p) {
				continue
			}
			l.windows[class].size--
			return p, true
		}
	}
	return prediction{}, false
}

func nameOf(m module.Version, kind target.Kind) string {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return ""
	}
	return t.String()
}
