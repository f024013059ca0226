package readahead

import (
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// class is the kind of a prediction. Lower values have higher priority.
type class uint8

const (
	likelyFile     class = iota // a small file that is almost certain to be requested
	latestFile                  // a small file of the latest version in a predicted list
	likelyList                  // a list or @latest
	tentativeMod                // a go.mod for which the main module may require another version
	likelyZip                   // a zip that is almost certain to be requested
	deferredInfo                // an .info that is requested only after the module graph is loaded
	speculativeZip              // a zip that may not be needed
	numClasses
)

// prediction is an object that a client is expected to request.
type prediction struct {
	target   target.Target
	class    class
	depth    int   // levels of requirements below a requested go.mod
	estimate int64 // estimated size in bytes of a speculative zip; 0 for other classes
}

// window limits the prefetches of one class of prediction. The size field is how many more may be
// started. Correct predictions raise it, up to the limit field.
type window struct{ size, limit int }

var initialWindows = [numClasses]window{
	likelyFile: {256, 1024}, latestFile: {64, 256}, likelyList: {64, 256}, tentativeMod: {256, 1024},
	likelyZip: {48, 512}, deferredInfo: {512, 1024}, speculativeZip: {64, 256},
}

// grow widens the window after a correct prediction.
func (w *window) grow() { w.size = min(w.size+4, w.limit) }

type predictions struct {
	requested map[string]bool // files that the client has requested
	queues    [numClasses][]prediction
	windows   [numClasses]window
	lastStart [numClasses]time.Time // when each class last started a prefetch
}

func newPredictions() predictions {
	return predictions{requested: make(map[string]bool), windows: initialWindows}
}

// refill restores the windows of the classes that have started no prefetch for staleAfter. It drops
// the predictions that wait for such a window, because they would only use it up again.
func (l *predictions) refill(now time.Time) {
	for class, initial := range initialWindows {
		if now.Sub(l.lastStart[class]) < staleAfter {
			continue
		}
		w := &l.windows[class]
		if w.size == 0 {
			l.queues[class] = nil
		}
		w.size = max(w.size, initial.size)
	}
}

func (l *predictions) predict(m module.Version, kind target.Kind, priority class, depth int) {
	l.put(m, kind, prediction{class: priority, depth: depth})
}

// speculate queues a speculative prediction for the zip of m, with an assumed size in bytes.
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

// predictDocument queues a prediction for the list or @latest of a path.
func (l *predictions) predictDocument(path string, kind target.Kind) {
	if t, err := target.ForModule(path, kind); err == nil && len(l.queues[likelyList]) < maxNames {
		l.queues[likelyList] = append(l.queues[likelyList], prediction{target: t, class: likelyList})
	}
}

// next pops the highest-priority prediction whose class has room in its window. It discards those
// that the client has already requested or for which skip returns true. A prediction stays
// queued until canStart accepts it.
func (l *predictions) next(skip, canStart func(prediction) bool) (prediction, bool) {
	for class := range l.queues {
		for l.windows[class].size > 0 && len(l.queues[class]) > 0 {
			p := l.queues[class][0]
			if !canStart(p) {
				break
			}
			l.queues[class] = l.queues[class][1:]
			if l.requested[p.target.String()] || skip(p) {
				continue
			}
			l.windows[class].size--
			l.lastStart[class] = time.Now()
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
