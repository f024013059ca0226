package bundle

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// view shows how far a warm, an export or an import is.
type view struct {
	json     bool
	out      io.Writer
	progress operate.Progress
	verb     string // what is done with files
	total    int
	foreseen int // that total may come to; negative: it is being counted
	versions int
	modsOnly int // of versions, have no zip

	mu             sync.Mutex
	needed         map[string]bool         // targets, and modules as path@version; nil: all are
	proofs         int                     // of expect
	leftOut        int                     // of those that are not needed
	known          map[module.Version]bool // of expect
	sizes          map[string]int64        // of expect
	ready, fetched int
	bytes          int64
	failed         int
}

func newView(c *operate.Client, verb string) *view {
	return &view{json: c.JSON, out: c.Out, progress: c.Progress(), verb: verb}
}

func (v *view) done(t target.Target, held bool, size int64, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.ready++
	size += v.sizes[t.String()]
	_, together := errors.AsType[*unproven](err) // which is told at the end
	switch {
	case v.sizes != nil && t.Kind.Sumdb() && (err == nil || together):
		v.sayDone(t, held, size, err)
	case err != nil && excused(t, err):
	case err != nil && !v.isNeeded(t, err):
		v.leftOut++
		v.say(t.String(), "left out", size, fmt.Errorf("%w; skipped because only some go commands need it", err))
	case err != nil:
		v.failed++
		if v.sizes != nil && t.Kind.Sumdb() {
			v.total++ // expect does not count proofs as files
		}
		if !together || v.json {
			v.say(t.String(), "failed", size, err)
		}
	default:
		if !held {
			v.fetched++
			v.bytes += size
		}
		v.sayDone(t, held, size, nil)
	}
	if v.progress.IsDue() {
		v.progress.Printf("%s  %d %s, %s  %d failed", v.share(), v.fetched, v.verb, operate.Size(uint64(v.bytes)), v.failed)
	}
}

// share says how much of the whole is done, if that is known yet.
func (v *view) share() string {
	if v.foreseen < 0 {
		return fmt.Sprintf("%d done, counting files", v.ready)
	}
	all := max(v.total, v.foreseen)
	return fmt.Sprintf("%s %d of %d", operate.Bar(float64(v.ready)/float64(max(1, all))), v.ready, all)
}

func (v *view) sayDone(t target.Target, held bool, size int64, err error) {
	result := v.verb
	switch {
	case !v.json:
		return
	case err != nil:
		result = "failed"
	case held:
		result = "held"
	}
	v.say(t.String(), result, size, err)
}

// need says which files must be had, and which modules must have proofs. The others are left out
// where they cannot be had.
func (v *view) need(targets []target.Target, modules []module.Version) {
	v.needed = make(map[string]bool, len(targets)+len(modules))
	for _, t := range targets {
		v.needed[t.String()] = true
	}
	for _, m := range modules {
		v.needed[m.String()] = true
	}
}

// isNeeded reports whether err, a failure to fetch t, fails the command. The .info of a needed
// version may be absent, but is not left out because of a temporary error.
func (v *view) isNeeded(t target.Target, err error) bool {
	return v.needed == nil || v.needed[t.String()] ||
		(t.Kind.Sumdb() || t.Kind == target.Info && isTemporary(err)) && v.needed[t.Module().String()]
}

// expect counts a file of a bundle that is yet to be dealt with. Proofs are not counted among the
// others: a node may have them by the time they come, for one of them needs the next.
func (v *view) expect(t target.Target, size int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.known == nil {
		v.known, v.sizes = map[module.Version]bool{}, map[string]int64{}
	}
	v.sizes[t.String()] = size
	if t.Kind.Sumdb() {
		v.proofs++
		return
	}
	v.total++
	if t.Path != "" && !v.known[t.Module()] {
		v.known[t.Module()] = true
		v.versions++
	}
}

// found counts a version that has that many files.
func (v *view) found(files int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.total += files
	v.versions++
	if files == 1 {
		v.modsOnly++
	}
}

// instead tells of a file that came from elsewhere because of err.
func (v *view) instead(t target.Target, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.json {
		v.say(t.String(), "", 0, fmt.Errorf("%w; fetched from upstream instead", err))
	}
}

// broken says that a node has ended an import, and what has come of it.
func (v *view) broken(conn *operate.Conn, err error) error {
	v.progress.Clear()
	if v.ready == 0 {
		return conn.Explain(err)
	}
	if status.Code(err) == codes.Unavailable {
		err = errors.New("lost the connection to the node")
	} else {
		err = conn.Explain(err)
	}
	return fmt.Errorf("%w; %d files were processed; run the command again to resume", err, v.ready)
}

// foresee says how many files will be found in all.
func (v *view) foresee(files int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.foreseen = files
}

// odd tells of a file that cannot be taken for one of a module.
func (v *view) odd(name string, why error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.total++
	v.ready++
	v.failed++
	v.say(name, "failed", 0, why)
}

// excused tells whether what could not be had is not needed: the record of a
// module that is private, or of a database that is not served.
func excused(t target.Target, err error) bool {
	reason := cache.ReasonOf(err)
	return t.Kind == target.SumdbLookup && (reason == cache.Denied || reason == cache.NotCached)
}

// say prints what programs read of each file, and people of failures.
func (v *view) say(name, result string, size int64, err error) {
	switch {
	case v.json:
		line := map[string]any{"target": name, "result": result, "bytes": size}
		if err != nil {
			line["error"] = operate.Words(err.Error())
		}
		_ = json.NewEncoder(v.out).Encode(line)
	case err != nil:
		v.progress.Clear()
		fmt.Fprintf(v.out, "%s: %s\n", operate.Words(name), operate.Words(err.Error()))
	}
}

func (v *view) drawGraph(found func() int) {
	if v.progress.IsDue() {
		v.progress.Printf("reading the module graph: %s", operate.Number(found(), "version", "versions"))
	}
}

// end prints the sum, and returns an error when something failed.
func (v *view) end() error {
	v.progress.Clear()
	if !v.json {
		left := ""
		if v.leftOut > 0 {
			left = fmt.Sprintf(", %d skipped", v.leftOut)
		}
		if v.proofs > 0 {
			left += fmt.Sprintf("; with %s", operate.Number(v.proofs, "proof", "proofs"))
		}
		versions := operate.Number(v.versions, "module version", "module versions")
		if v.modsOnly > 0 {
			versions += fmt.Sprintf(" (%d without a zip)", v.modsOnly)
		}
		fmt.Fprintf(v.out, "%s of %s: %d %s (%s), %d already present, %d failed%s.\n", operate.Number(v.total, "file", "files"),
			versions, v.fetched, v.verb, operate.Size(uint64(v.bytes)), v.total-v.fetched-v.failed-v.leftOut, v.failed, left)
	}
	if v.failed > 0 {
		return fmt.Errorf("%s could not be %s", operate.Number(v.failed, "file", "files"), v.verb)
	}
	return nil
}
