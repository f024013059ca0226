package bundle

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// reporter prints the progress, results and summary of 'ringmod warm', 'export' or 'import'.
type reporter struct {
	json     bool
	out      io.Writer
	progress admincmd.Progress
	verb     string // "fetched", "packed" or "stored"
	total    int
	estimate int // expected final value of r.total; negative while files are being counted
	versions int
	modsOnly int // number of versions without a zip

	mu                 sync.Mutex
	required           map[string]bool // targets and path@version names that must be fetched; if nil, everything is required
	buildList          []module.Version
	proofs             int                     // number of checksum database files passed to r.expect
	skipped            int                     // number of optional files that could not be fetched, or of purged files in an import
	known              map[module.Version]bool // versions passed to r.expect
	sizes              map[string]int64        // file sizes passed to r.expect, by target
	processed, fetched int
	bytes              int64
	failed             int
	different          int // number of files whose hash is not the one in a go.sum
}

func newReporter(c *admincmd.Client, verb string) *reporter {
	return &reporter{json: c.JSON, out: c.Out, progress: c.Progress(), verb: verb}
}

func (r *reporter) done(t target.Target, cached bool, size int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.processed++
	size += r.sizes[t.String()]
	_, deferred := errors.AsType[*deferredError](err) // these errors are summarized at the end of the import
	switch {
	case r.sizes != nil && t.Kind.Sumdb() && (err == nil || deferred):
		r.printJSONResult(t, cached, size, err)
	case err != nil && isIgnorable(t, err):
	case errors.Is(err, errPurged):
		if !t.Kind.Sumdb() { // proofs do not count as files
			r.skipped++
		}
		r.printResult(t.String(), "left out", size, err)
	case err != nil && !r.isRequired(t, err):
		r.skipped++
		r.printResult(t.String(), "left out", size, fmt.Errorf("%w; skipped because only some go commands need it", err))
	case err != nil:
		r.failed++
		if r.sizes != nil && t.Kind.Sumdb() {
			r.total++ // r.expect did not count this proof as a file
		}
		if !deferred || r.json {
			r.printResult(t.String(), "failed", size, err)
		}
	default:
		if !cached {
			r.fetched++
			r.bytes += size
		}
		r.printJSONResult(t, cached, size, nil)
	}
	if r.progress.IsDue() {
		r.progress.Printf("%s  %d %s, %s  %d failed", r.progressText(), r.fetched, r.verb, textfmt.Size(uint64(r.bytes)), r.failed)
	}
}

// differs counts and prints a file that was fetched, but that the go command would refuse.
func (r *reporter) differs(t target.Target, d *difference) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.different++
	r.printResult(t.String(), "differs", 0, d)
}

func (r *reporter) progressText() string {
	if r.estimate < 0 {
		return fmt.Sprintf("%d done, counting files", r.processed)
	}
	all := max(r.total, r.estimate)
	return fmt.Sprintf("%s %d of %d", admincmd.Bar(float64(r.processed)/float64(max(1, all))), r.processed, all)
}

func (r *reporter) printJSONResult(t target.Target, cached bool, size int64, err error) {
	result := r.verb
	switch {
	case !r.json:
		return
	case err != nil:
		result = "failed"
	case cached:
		result = "held"
	}
	r.printResult(t.String(), result, size, err)
}

// setRequired sets the files and module proofs that must be fetched; see isRequired.
func (r *reporter) setRequired(targets []target.Target, modules, buildList []module.Version) {
	r.buildList = buildList
	r.required = make(map[string]bool, len(targets)+len(modules))
	for _, t := range targets {
		r.required[t.String()] = true
	}
	for _, m := range modules {
		r.required[m.String()] = true
	}
}

// isRequired reports whether err, a failure to fetch t, makes the command fail. A temporary error
// for the .info of a required or selected version is fatal even if that file is optional.
func (r *reporter) isRequired(t target.Target, err error) bool {
	switch m := t.Module(); {
	case r.required == nil, r.required[t.String()]:
		return true
	case t.Kind == target.Info && cacheapi.IsOutage(err):
		return r.required[m.String()] || slices.Contains(r.buildList, m)
	default:
		return t.Kind.Sumdb() && r.required[m.String()]
	}
}

// expect adds a bundle file to the totals. Proofs are counted separately, because the node may
// store a proof while verifying another one, and later report it as already present.
func (r *reporter) expect(t target.Target, size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known == nil {
		r.known, r.sizes = map[module.Version]bool{}, map[string]int64{}
	}
	r.sizes[t.String()] = size
	if t.Kind.Sumdb() {
		r.proofs++
		return
	}
	r.total++
	if t.Path != "" && !r.known[t.Module()] {
		r.known[t.Module()] = true
		r.versions++
	}
}

func (r *reporter) addVersion(files int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.total += files
	r.versions++
	if files == 1 {
		r.modsOnly++
	}
}

func (r *reporter) fetchedInstead(t target.Target, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.json {
		r.printResult(t.String(), "", 0, fmt.Errorf("%w; fetched from upstream instead", err))
	}
}

func (r *reporter) streamError(conn *admincmd.Conn, err error) error {
	if r.processed > 0 && status.Code(err) == codes.Unavailable {
		return r.interrupted(errors.New("lost the connection to the node"))
	}
	return r.interrupted(conn.Explain(err))
}

// interrupted adds the progress so far to an error that ends the command.
func (r *reporter) interrupted(err error) error {
	r.progress.Clear()
	if r.processed == 0 {
		return err
	}
	return fmt.Errorf("%w; %d files were processed; run the command again to resume", err, r.processed)
}

func (r *reporter) setEstimate(files int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.estimate = files
}

// fail counts and prints a failure that is not tied to a target, such as a misnamed file.
func (r *reporter) fail(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.total++
	r.processed++
	r.failed++
	r.printResult(name, "failed", 0, err)
}

// isIgnorable reports whether t is a checksum database lookup that failed because the module is
// private (Denied) or the cluster does not serve the lookup (NotCached).
func isIgnorable(t target.Target, err error) bool {
	reason := cacheapi.ReasonOf(err)
	return t.Kind == target.SumdbLookup && (reason == cacheapi.Denied || reason == cacheapi.NotCached)
}

// printResult prints a file's result as a JSON line. Without --json, it prints only errors.
func (r *reporter) printResult(name, result string, size int64, err error) {
	switch {
	case r.json:
		line := map[string]any{"target": name, "result": result, "bytes": size}
		if err != nil {
			line["error"] = admincmd.Sanitize(err.Error())
		}
		_ = json.NewEncoder(r.out).Encode(line)
	case err != nil:
		r.progress.Clear()
		fmt.Fprintf(r.out, "%s: %s\n", admincmd.Sanitize(name), admincmd.Sanitize(err.Error()))
	}
}

func (r *reporter) drawGraph(found func() int) {
	if r.progress.IsDue() {
		r.progress.Printf("reading the module graph: %s", textfmt.Number(found(), "version", "versions"))
	}
}

// finish prints the summary. It returns an error if any file failed or differs.
func (r *reporter) finish() error {
	r.progress.Clear()
	if !r.json {
		suffix := ""
		if r.skipped > 0 {
			suffix = fmt.Sprintf(", %d skipped", r.skipped)
		}
		if r.proofs > 0 {
			suffix += fmt.Sprintf("; with %s", textfmt.Number(r.proofs, "proof", "proofs"))
		}
		versions := textfmt.Number(r.versions, "module version", "module versions")
		if r.modsOnly > 0 {
			versions += fmt.Sprintf(" (%d without a zip)", r.modsOnly)
		}
		fmt.Fprintf(r.out, "%s of %s: %d %s (%s), %d already present, %d failed%s.\n", textfmt.Number(r.total, "file", "files"),
			versions, r.fetched, r.verb, textfmt.Size(uint64(r.bytes)), r.total-r.fetched-r.failed-r.skipped, r.failed, suffix)
	}
	var failed, different error
	if r.failed > 0 {
		failed = fmt.Errorf("%s could not be %s", textfmt.Number(r.failed, "file", "files"), r.verb)
	}
	if r.different > 0 {
		different = fmt.Errorf("%s from go.sum", textfmt.Number(r.different, "file differs", "files differ"))
	}
	return errors.Join(failed, different)
}
