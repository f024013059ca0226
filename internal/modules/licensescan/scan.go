package licensescan

import (
	"context"
	"maps"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/licensecheck"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sys/worker"
)

// minCoverage is the percentage of a file's words that known licenses must account for, as on pkg.go.dev.
const minCoverage = 75

// Match is the result of scanning one file.
type Match struct {
	IDs        []string // sorted
	Recognized bool
}

// ScanFunc scans the text of a license file.
type ScanFunc func(ctx context.Context, text []byte) (Match, error)

// sourceAvailable lists the common licenses that licensecheck lacks, with the normalized phrases
// that identify each. Their texts have parameters and may quote a future open source license.
var sourceAvailable = map[string][]string{
	"BUSL-1.1":     {"business source license 1 1", "change license"},
	"Elastic-2.0":  {"elastic license 2 0", "hosted or managed service"},
	"FSL-1.1-ALv2": {"functional source license version 1 1 a", "competing use"}, // "ALv2" or "Apache 2.0"
	"FSL-1.1-MIT":  {"functional source license version 1 1 mit", "competing use"},
}

// Scan rewrites these to URLs that licensecheck knows.
var (
	osiURL = regexp.MustCompile(`://(www\.)?opensource\.org/licenses?/`)
	// dedication matches the notice that applies CC0 to software.
	dedication = regexp.MustCompile(strings.ReplaceAll(`(?i)to the extent possible under law the author(s|\(s)? ha(s|ve) dedicated all copyright and related `+
		`and neighboring rights to this software to the public domain worldwide this software is distributed without any warranty\.?`, " ", `\W+`))
)

// Scan scans a text in this process. The first call takes seconds and about 100 MB, so a server
// uses [NewWorker] instead.
func Scan(text []byte) Match {
	text = osiURL.ReplaceAll(textfile.Decode(text), []byte("://www.opensource.org/licenses/"))
	text = dedication.ReplaceAll(text, []byte("https://creativecommons.org/publicdomain/zero/1.0/"))
	coverage := licensecheck.Scan(text)
	m := Match{Recognized: coverage.Percent >= minCoverage}
	for _, each := range coverage.Match {
		m.IDs = append(m.IDs, each.ID)
	}
	whole := normalize(text)
	// licensecheck has only a variant of this clause, which restricts another license.
	if strings.Contains(whole, "commons clause") && strings.Contains(whole, "right to sell") {
		m.IDs = append(m.IDs, "CommonsClause")
	}
	m.Recognized = m.Recognized && !addsRestriction(text, coverage.Match, m.IDs)
	if ids := findSourceAvailable(whole); len(ids) > 0 && coverage.Percent >= minCoverage {
		m = Match{IDs: append(m.IDs, ids...), Recognized: true}
	} else if len(ids) > 0 {
		m = Match{IDs: ids, Recognized: true}
	}
	// The text of the GPL ends with a sample notice, which says nothing about the project's choice.
	all := sortedSet(m.IDs)
	m.IDs = slices.DeleteFunc(slices.Clone(all), func(id string) bool { return id != Family(id) && slices.Contains(all, Family(id)) })
	if code := slices.DeleteFunc(slices.Clone(m.IDs), func(id string) bool { return strings.HasPrefix(id, "OFL-") }); len(code) > 0 { // it covers only fonts
		m.IDs = code
	}
	return m
}

func findSourceAvailable(text string) (ids []string) {
	for id, phrases := range sourceAvailable {
		if !slices.ContainsFunc(phrases, func(phrase string) bool { return !strings.Contains(text, phrase) }) {
			ids = append(ids, id)
		}
	}
	return ids
}

const workerArgument = "--license-worker"

// Main must be called at the start of main, and in TestMain of tests that use [NewWorker]. In a
// worker process it does not return.
func Main() {
	var first sync.Once
	worker.Serve(workerArgument, func(text []byte) Match {
		defer first.Do(debug.FreeOSMemory) // most of the memory was needed only to compile the patterns
		return Scan(text)
	})
}

// WorkerIdle is how long a worker runs without requests.
const WorkerIdle = 15 * time.Minute

// NewWorker returns a worker whose Call method is a [ScanFunc]. The caller must close it.
// The first call has a longer timeout, because licensecheck needs seconds to compile its patterns.
func NewWorker() *worker.Resident[[]byte, Match] {
	return worker.NewResident[[]byte, Match](workerArgument, worker.ResidentLimits{
		FirstTimeout: time.Minute, Timeout: 3 * time.Second, Idle: WorkerIdle, Memory: 256 << 20,
	})
}

// IDs returns the identifiers that Scan can report, sorted. The caller must not modify the result.
var IDs = sync.OnceValue(func() (ids []string) {
	for _, l := range licensecheck.BuiltinLicenses() {
		ids = append(ids, l.ID)
	}
	return sortedSet(slices.AppendSeq(ids, maps.Keys(sourceAvailable)))
})

// Family returns an identifier without "-only" or "-or-later". Projects state that choice in their
// source files, so a license file rarely reveals it.
func Family(id string) string {
	return strings.TrimSuffix(strings.TrimSuffix(id, "-only"), "-or-later")
}
