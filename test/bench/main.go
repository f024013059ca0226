// Command bench compares the performance of ringmod with nginx on this machine.
//
// Measurements are grouped into rows. The default rows tolerate a noisy machine: the runs of the
// two sides alternate, and each speed goal is checked against the median ratio of adjacent runs,
// never against an absolute figure. The default rows are:
//
//	warm      .info, .mod and @v/list, requests/s       at least 0.70 of nginx
//	zip       a 69 MB zip, GB/s, 1 and 8 clients        at least 0.90 of nginx
//	cluster   a gateway and a node as two processes     see below
//	download  go mod download, warm cache               at most 1.05 of nginx
//	cold      go mod download, empty cache              at most 1.15 of using upstream directly
//	herd      200 concurrent misses for a 7 MB zip      at most 2.00 of nginx's proxy_cache with lock
//
// The cluster row measures:
//
//   - Throughput of zips that cross gRPC, each requested once per gateway process: at least 2.00 of
//     a gateway and node that use grpc-go's default codec and 64 KiB messages. The throughput of
//     recently read zips is also shown.
//   - Requests/s for .info: at least 0.22 of nginx on a miss in the gateway's memory, and 0.80 on a
//     hit.
//   - Peak gateway RSS while 64 fast or slow connections download zips: at most 120 MB.
//
// The remaining rows run only if -rows names them:
//
//	projects   downloads of two real projects' dependencies   see ratioSpecs in results.go
//	fleet      16 clients read all zips of a real project     at least 0.90 of nginx
//	overflow   ten times more hot zips than fit in memory     within the budget, and no slower
//	goproxy    the warm and zip rows                          compared with github.com/goproxy/goproxy
//	neighbour  effect of readahead on another client          at most 1.05 of readahead off
//	clients    50 clients with different go.mod files         no slower than readahead off
//	regions    a cold download with a second region           see twoRegions in regions.go
//	distance   three regions with real round trips            see distanceSteps in distance.go
//	rebalance  a join and a drain under load, with -versions  time, bytes moved and latency of hits
//	growth     cost of each operation at each of -sizes       CPU time relative to the first size
//	private    modules from git, with -modules and -tags      see repoLayouts in private.go
//	daily      checks for updates, and go install             see dailyTasks in daily.go
//	busy       a burst of -jobs CI jobs beside an update bot  see busyMetrics in busy.go
//	mirrors    such a burst at mirrors that limit requests    at most 1.10 of -baseline
//	headline   one server, and six nodes behind nginx         no slower than using upstream directly
//
// The daily row uses -only, -results and -render like the projects row, with names that end in the
// client's GOMAXPROCS, such as daily/prom/warm/ringmod/go-updates/2. So does the headline row, with
// names such as headline/prom/cold/balanced/go-download.
//
// The busy row runs the day of test/internal/workday once for each server, whatever -runs is. -only selects
// among busy/goproxy, busy/ringmod, busy/cluster and busy/balanced, each of which is compared with using the source directly.
//
// The mirrors row serves zips of -zip-size over HTTP/2, to one server. -only selects among the mirrors of
// limitedMirrors in mirrors.go, as in mirrors/429. Its generated zips stay in memory, so use about 20 -jobs.
//
// The private row serves generated repositories over HTTPS, with a delay of 100 ms per request: one for
// each module, and then a monorepo. It measures a cold go mod download, and a repeated go list -m -u all
// after the lists have expired, with GOPROXY=direct and through goproxy, one server and a cluster. It
// uses -only, -results and -render like the projects row, with names such as
// private/monorepo-30-3000/ringmod/go-download. Selecting go-updates also measures go-download.
//
// The distance row compares a cluster in three regions with direct downloads and with one server per
// region. It uses -only, -results and -render like the projects row. -only selects among distance/direct,
// distance/servers, distance/cluster and distance/shared. It needs root; README.md has its method.
//
// The growth row loads a generated data set into a directory per size with the store's own code, and
// compares the one with 10,000 versions with a node that downloads it. -only selects operations. The eviction
// operations delete a tenth of a directory, so omit them with -keep.
//
// The fleet and overflow rows print their method. Like the zip row, they first apply load until the
// zip memory stops growing. With -cgroup, the overflow row runs each server under a real memory limit.
//
// All but busy, goproxy, growth, mirrors, private, rebalance and overflow use a local upstream that delays each response and by default sends
// it at 25 MB/s. It serves a copy of the responses of the proxy in `go env GOPROXY`, stored on
// demand in the -mirror directory, so the first run takes longer.
//
// The projects row runs with the checksum database on. It measures each scenario separately, under
// the name PROJECT/SETUP/SERVER/COMMAND, such as prom/cold/cluster/go-download. -only selects
// scenarios, and -results merges them into a file, so that a slow baseline needs to be measured
// only once. -render generates the tables of docs/reference/benchmarks.md from that
// file. The regions row works in the same way, with names such as restic/regions/slow. It needs
// root, for network namespaces.
//
// The output shows min/median/max for both sides and the share of the machine used by other work.
// Most rows add the server's CPU seconds and peak memory (summed over its processes). RSS excludes
// the memory files that hold zips, which are shown as zip memory. A pair of runs is repeated a few
// times if other work exceeds 12%. If it still does, disregard the row.
//
// The exit status is 1 if a row could not be measured or, with -check, if a goal was missed. The
// command requires Linux (/proc) and nginx, and uses wrk if available. As root on Debian, it
// installs both. The download and cold rows need the proxy in `go env GOPROXY`, whose name is never
// printed. If it is unreachable they are skipped, or fail under CI=true. Child processes and
// temporary files are removed on exit, including after SIGINT and SIGTERM.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	status := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(status)
}

// errSkipped marks a row that this machine cannot measure.
var errSkipped = errors.New("skipped")

// options holds the command-line flags. Their defaults are in the parse function.
type options struct {
	rows      []string
	runs      int
	time      time.Duration
	workload  workload
	ringmod   string
	baseline  string
	cgroup    string
	container container
	logLevel  string
	mirror    string
	profile   string
	check     bool
	only      *regexp.Regexp
	results   string
	render    bool
	sizes     []int
	keep      string
	versions  int
	modules   int
	tags      int
	jobs      int
	zipSize   int
}

// bench holds the state that all rows (groups of measurements) share.
type bench struct {
	options

	start   time.Time
	self    string // path of this binary
	dir     string // temporary directory on disk
	cache   string // temporary directory for module caches, on tmpfs if available
	nginx   string // path of the binary
	wrk     string // path of the binary; if empty, builtinLoad is used
	goproxy string // path of the binary; empty until buildGoproxy is called
	proxy   proxy  // value of go env GOPROXY
	out     io.Writer

	env []string // additional variables for ringmod, goproxy and their clients
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if ok, err := naive(ctx, args, stdout); ok {
		if err != nil {
			fmt.Fprintln(stderr, "bench:", err)
			return 1
		}
		return 0
	}
	opts, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return 0
	}
	if err != nil {
		return 2
	}
	if opts.render {
		if err := render(opts.results); err != nil {
			fmt.Fprintln(stderr, "bench:", err)
			return 1
		}
		return 0
	}
	b := &bench{options: opts, start: time.Now(), out: stdout}
	defer b.close()
	if err := b.prepare(ctx, stderr); err != nil {
		fmt.Fprintln(stderr, "bench:", b.proxy.redact(err.Error()))
		return 1
	}
	return b.runRows(ctx, stderr)
}

func parse(args []string, stderr io.Writer) (options, error) {
	o := options{}
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	fs.SetOutput(stderr)
	rows := fs.String("rows", strings.Join(rowNames(false), ","), "rows to run, separated by commas; there are "+strings.Join(rowNames(true), ","))
	load := fs.String("workload", "small", "what go mod download downloads: small (100 modules) or prom (249)")
	fs.IntVar(&o.runs, "runs", 3, "runs of each side")
	fs.DurationVar(&o.time, "time", 3*time.Second, "length of a run in the rows warm, zip, cluster, fleet and overflow")
	fs.StringVar(&o.ringmod, "ringmod", "", "path of the ringmod program (default: build ./cmd/ringmod)")
	fs.StringVar(&o.baseline, "baseline", "", "ringmod binary that the mirrors and overflow rows compare with (default for overflow: -ringmod with --zip-memory off)")
	fs.StringVar(&o.cgroup, "cgroup", "", "`directory` of a memory cgroup, in which the overflow and growth rows create one for each server")
	mebibytes := fs.Uint("container", 256, "memory limit of the server in the overflow row and under -cgroup, in `MiB`")
	fs.StringVar(&o.logLevel, "log-level", "warn", "ringmod's log level; warn is without access lines, as nginx runs here")
	fs.StringVar(&o.profile, "profile", "", "file for a CPU profile of the rows cluster, fleet and projects; it slows ringmod down")
	fs.StringVar(&o.mirror, "mirror", defaultMirror(), "folder that keeps real modules for the rows that are about them")
	o.only = regexp.MustCompile("")
	fs.Func("only", "run only the scenarios of the projects, daily, regions, distance, private, busy, mirrors and growth rows whose names match this `regexp`", func(s string) (err error) {
		o.only, err = regexp.Compile(s)
		return err
	})
	o.sizes = []int{10_000, 100_000, 1_000_000}
	fs.Func("sizes", "ascending `numbers` of versions in the growth row (default 10000,100000,1000000)", func(s string) error {
		o.sizes = nil
		for text := range strings.SplitSeq(s, ",") {
			n, err := strconv.Atoi(text)
			if err != nil || n <= 0 || n%blockVersions != 0 || len(o.sizes) > 0 && n <= slices.Max(o.sizes) {
				return fmt.Errorf("want ascending multiples of %d", blockVersions)
			}
			o.sizes = append(o.sizes, n)
		}
		return nil
	})
	fs.StringVar(&o.keep, "keep", "", "`directory` in which the growth row keeps its data directories, to reuse them")
	fs.IntVar(&o.versions, "versions", 100_000, "number of versions in the rebalance row")
	fs.IntVar(&o.modules, "modules", 30, "number of modules in the private row")
	fs.IntVar(&o.tags, "tags", 3000, "number of tags of all modules together in the private row")
	fs.IntVar(&o.jobs, "jobs", 200, "number of CI jobs in the busy and mirrors rows; the bot lists 25 modules per job")
	fs.IntVar(&o.zipSize, "zip-size", 2<<10, "size of each zip in the mirrors row, in `KiB`")
	fs.StringVar(&o.results, "results", "", "JSON `file` that the projects, daily, regions, distance and private rows read earlier results from and add their results to")
	fs.BoolVar(&o.render, "render", false, "measure nothing; update the tables in NAME.md from -results NAME.json")
	fs.BoolVar(&o.check, "check", false, "exit with 1 when a goal is missed")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	o.container = container(*mebibytes) << 20
	o.rows = strings.Split(*rows, ",")
	var known bool
	o.workload, known = findWorkload(*load)
	err := o.validate(known)
	if err != nil {
		fmt.Fprintln(stderr, "bench:", err)
	}
	return o, err
}

// defaultMirror returns the default for -mirror: a subdirectory of the user's cache directory, or
// of the temporary directory if the user has no cache directory.
func defaultMirror() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "ringmod-bench")
}

func (o options) validate(workloadKnown bool) error {
	for _, name := range o.rows {
		if !slices.Contains(rowNames(true), name) {
			return fmt.Errorf("no row named %q: take some of %s", name, strings.Join(rowNames(true), ","))
		}
	}
	switch {
	case !workloadKnown:
		return errors.New("-workload is small or prom")
	case o.render && o.results == "":
		return errors.New("-render requires -results")
	case o.modules < 1 || o.tags < 2*o.modules || o.tags%o.modules != 0:
		return errors.New("-modules must be positive, and -tags a multiple of it with at least two tags per module")
	case o.jobs < 1:
		return errors.New("-jobs must be at least 1")
	case o.runs < 1:
		return errors.New("-runs must be at least 1")
	case o.time < time.Second:
		return errors.New("-time must be at least 1s")
	}
	return nil
}

// prepare creates the temporary directories, finds the tools, and builds ringmod unless -ringmod is
// set.
func (b *bench) prepare(ctx context.Context, stderr io.Writer) error {
	var err error
	if b.dir, err = os.MkdirTemp("", "ringmod-bench-"); err != nil {
		return fmt.Errorf("making a temporary folder: %w", err)
	}
	if b.self, err = os.Executable(); err != nil {
		return err
	}
	b.cache = b.dir
	if dir, err := os.MkdirTemp("/dev/shm", "ringmod-bench-"); err == nil {
		b.cache = dir
	}
	if b.proxy, err = goProxy(ctx); err != nil {
		return err
	}
	if b.nginx, b.wrk, err = findTools(ctx, stderr); err != nil {
		return err
	}
	if err := os.MkdirAll(b.profiles(), 0o755); err != nil {
		return err
	}
	if b.ringmod != "" {
		b.ringmod, err = filepath.Abs(b.ringmod)
		return err
	}
	b.ringmod = filepath.Join(b.dir, "ringmod")
	source, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", "github.com/ringmod/ringmod/cmd/ringmod").Output()
	if err != nil {
		return fmt.Errorf("locating the source of ringmod: %w", err)
	}
	build := exec.CommandContext(ctx, "go", "build", "-C", strings.TrimSpace(string(source)), "-o", b.ringmod)
	if text, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("building ringmod: %w: %s", err, text)
	}
	return nil
}

func (b *bench) close() {
	for _, dir := range []string{b.dir, b.cache} {
		if dir != "" {
			os.RemoveAll(dir)
		}
	}
}

// row is a group of measurements that -rows can select. The package comment describes each.
type row struct {
	name string
	run  func(context.Context, *bench) ([]comparison, error)
	// extra marks a slow row that runs only if -rows names it.
	extra bool
}

func rows() []row {
	return []row{
		{name: "warm", run: warmRow},
		{name: "zip", run: zipRow},
		{name: "cluster", run: clusterRow},
		{name: "download", run: downloadRow},
		{name: "cold", run: coldRow},
		{name: "herd", run: herdRow},
		{name: "projects", run: projectsRow, extra: true},
		{name: "fleet", run: fleetRow, extra: true},
		{name: "edge", run: edgeRow, extra: true},
		{name: "overflow", run: overflowRow, extra: true},
		{name: "goproxy", run: goproxyRow, extra: true},
		{name: "neighbour", run: neighbourRow, extra: true},
		{name: "clients", run: clientsRow, extra: true},
		{name: "regions", run: regionsRow, extra: true},
		{name: "distance", run: distanceRow, extra: true},
		{name: "rebalance", run: rebalanceRow, extra: true},
		{name: "growth", run: growthRow, extra: true},
		{name: "private", run: privateRow, extra: true},
		{name: "daily", run: dailyRow, extra: true},
		{name: "busy", run: busyRow, extra: true},
		{name: "mirrors", run: mirrorsRow, extra: true},
		{name: "headline", run: headlineRow, extra: true},
	}
}

// rowNames returns the names of the rows, including the extra ones if extra is true.
func rowNames(extra bool) []string {
	var names []string
	for _, r := range rows() {
		if extra || !r.extra {
			names = append(names, r.name)
		}
	}
	return names
}

// runRows runs the rows that -rows selects, in their declared order, and returns the exit status.
func (b *bench) runRows(ctx context.Context, stderr io.Writer) int {
	fmt.Fprintf(b.out, "%s; figures are min/median/max of %d runs\n", describeMachine(), b.runs)
	status := 0
	for _, r := range rows() {
		if !slices.Contains(b.rows, r.name) || ctx.Err() != nil {
			continue
		}
		comparisons, err := r.run(ctx, b)
		missed := printComparisons(b.out, r.name, comparisons)
		switch {
		case errors.Is(err, errSkipped) && os.Getenv("CI") != "true":
			fmt.Fprintf(b.out, "%s: %s\n", r.name, b.proxy.redact(err.Error()))
		case err != nil:
			fmt.Fprintf(stderr, "bench: %s: %s\n", r.name, b.proxy.redact(err.Error()))
			status = 1
		case missed && b.check:
			status = 1
		}
	}
	if err := b.mergeProfiles(ctx); err != nil && ctx.Err() == nil {
		fmt.Fprintln(stderr, "bench:", err)
		status = 1
	}
	if ctx.Err() != nil {
		fmt.Fprintln(stderr, "bench: interrupted")
		return 1
	}
	fmt.Fprintf(b.out, "\ntook %s\n", time.Since(b.start).Round(time.Second))
	return status
}
