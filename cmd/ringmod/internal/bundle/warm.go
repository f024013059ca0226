// Package bundle implements the warm, export and import commands.
//
// A bundle is a tar archive of files named as in the GOPROXY protocol, with the checksum database
// files first. An unpacked bundle can be used with GOPROXY=file://.
//
// Package modlist finds a project's versions. This package adds toolchains, programs, retractions and proofs,
// applies --since and --with-private, and decides which missing files are only warnings. For an import it
// sends the files, and package node/admin decides when they count as stored.
package bundle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// Warmer prefetches modules into a cluster.
type Warmer struct {
	*admincmd.Client

	Database string // checksum database to fetch proofs from, in GOSUMDB syntax; if empty, the cluster's
	Parallel int    // number of files to fetch concurrently
	// Platforms lists the GOOS/GOARCH pairs to fetch toolchains for, or "none". If it is empty,
	// this machine's platform is used.
	Platforms []string
	// Through names a gateway to download through, instead of contacting the nodes.
	Through gatewayclient.Flags

	spec    sumdb.Spec       // parsed Database, or the cluster's database
	members *member.Follower // set by w.join
	peers   *conns.Set       // set by w.join
}

// Warm fetches the modules that args select, with their checksum proofs. Each argument is a go.mod,
// a go.work, a project directory, a list, PATH@VERSION, or "-" for stdin.
func (w *Warmer) Warm(ctx context.Context, args []string, stdin io.Reader) error {
	todo, names, err := w.parseArgs(args, stdin)
	if err != nil {
		return err
	}
	connect := w.join
	if w.Through.Gateway != "" {
		connect = w.connectGateway
	}
	nodes, stop, err := connect(ctx)
	if err != nil {
		return err
	}
	defer stop()
	report := newReporter(w.Client, "fetched")
	tracker := trackFetches(nodes)
	targets, err := w.targets(ctx, tracker, todo, names, report)
	if err != nil {
		return err
	}
	work.Each(ctx, w.Parallel, targets, func(t target.Target) { tracker.check(ctx, t) }) // before one fetch causes others
	var mu sync.Mutex                                                                    // guards fetched
	var fetched []target.Target
	work.Each(ctx, w.Parallel, interleave(targets), func(t target.Target) {
		size, differs, err := warmAndCompare(ctx, tracker, t, todo.Sums(t))
		report.done(t, tracker.wasPresent(t), size, err)
		if differs != nil {
			report.differs(t, differs)
		}
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			fetched = append(fetched, t)
		}
	})
	err = w.fetchProofs(ctx, &sumdbReader{nodes: tracker, spec: w.spec, has: tracker.wasProofPresent}, todo.Modules(), report)
	if gateway, ok := nodes.(*gatewayclient.Client); ok {
		repeatQueries(ctx, gateway, names, todo.Modules())
		err = errors.Join(err, w.checkStored(ctx, gateway, fetched))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(report.finish(), err)
}

// parseArgs returns the versions listed in files, and the PATH@VERSION arguments.
func (w *Warmer) parseArgs(args []string, stdin io.Reader) (todo *modlist.List, names []modname.Name, err error) {
	if w.Parallel < 1 || w.Parallel > 256 {
		return nil, nil, settings.Usagef("--parallel must be between 1 and 256, got %d", w.Parallel)
	}
	if w.Database != "" {
		if w.spec, err = sumdb.ParseSpec(w.Database); err != nil {
			return nil, nil, settings.Usagef("--sumdb: %w", err)
		}
	}
	if err := checkPlatforms(w.Platforms); err != nil {
		return nil, nil, err
	}
	if todo, names, err = readList(args, stdin); err == nil {
		w.printNotes(todo)
	}
	return todo, names, err
}

func (w *Warmer) printNotes(todo *modlist.List) {
	for _, note := range todo.Notes {
		fmt.Fprintf(w.ErrOut, "ringmod: %s\n", admincmd.Sanitize(note))
	}
	todo.Notes = nil
}

// interleave distributes the zips, which must come last in targets, evenly among the small files.
// Zips are limited by bandwidth and small files by latency, so mixing them is faster.
func interleave(targets []target.Target) []target.Target {
	firstZip := slices.IndexFunc(targets, func(t target.Target) bool { return t.Kind == target.Zip })
	if firstZip <= 0 {
		return targets
	}
	small, zips := targets[:firstZip], targets[firstZip:]
	all := make([]target.Target, 0, len(targets))
	for i, t := range small {
		all = append(all, t)
		all = append(all, zips[len(zips)*i/firstZip:len(zips)*(i+1)/firstZip]...)
	}
	return all
}

// expand adds the named modules, module graphs, toolchains and retractions to the todo list.
func (w *Warmer) expand(ctx context.Context, nodes objectGetter, todo *modlist.List, names []modname.Name, report *reporter) error {
	for _, n := range todo.Queries {
		m, err := query(ctx, nodes, n)
		if err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
		todo.Want(m, true)
	}
	arguments := sliceutil.Map(names, func(n modname.Name) *argument { return &argument{name: n} })
	work.Each(ctx, w.Parallel, arguments, func(a *argument) { a.locate(ctx, nodes) })
	for _, a := range arguments {
		if err := cmp.Or(ctx.Err(), a.addTo(todo, report)); err != nil {
			return err
		}
	}
	err := todo.Graph(ctx, w.Parallel, func(ctx context.Context, m module.Version) ([]byte, error) {
		return readVersion(ctx, nodes, m, target.Mod)
	}, func() { report.drawGraph(todo.Len) })
	if err != nil {
		return err
	}
	if err := addToolchains(ctx, nodes, todo, w.Platforms); err != nil {
		return err
	}
	addRetractions(ctx, nodes, todo, w.Parallel)
	return ctx.Err()
}

func (w *Warmer) targets(ctx context.Context, nodes objectGetter, todo *modlist.List, names []modname.Name, report *reporter) ([]target.Target, error) {
	err := w.expand(ctx, nodes, todo, names, report)
	report.progress.Clear()
	w.printNotes(todo)
	if err != nil {
		return nil, err
	}
	required := todo.Required()
	needed, err := required.Targets()
	if err != nil {
		return nil, err
	}
	targets, err := todo.Targets()
	report.total += len(targets)
	report.versions = todo.Len()
	if !w.spec.Off() {
		report.total += todo.Len()
	}
	report.setRequired(needed, required.Modules(), todo.BuildList())
	return targets, err
}

// fetchProofs fetches the records and tiles that the go command needs to verify modules.
func (w *Warmer) fetchProofs(ctx context.Context, s *sumdbReader, modules []module.Version, report *reporter) error {
	if w.spec.Off() {
		return nil
	}
	var mu sync.Mutex // guards records
	var records []record
	work.Each(ctx, w.Parallel, modules, func(m module.Version) {
		t, err := target.ForLookup(w.spec.Name, m)
		if err != nil {
			return
		}
		r, size, err := s.lookup(ctx, t, m)
		report.done(t, s.has(t), size, err)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			records = append(records, r)
		}
	})
	if err := s.fetchTiles(ctx, records); err != nil {
		return fmt.Errorf("fetching checksum proofs: %w", err)
	}
	return nil
}

// getStored requests t. A node responds once it has stored the file, which may be long after it could have streamed it.
func getStored(ctx context.Context, nodes objectGetter, t target.Target) (*cacheapi.Object, error) {
	return nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill, Whole: true})
}

func warm(ctx context.Context, nodes objectGetter, t target.Target) (size int64, err error) {
	obj, err := getStored(ctx, nodes, t)
	if err != nil {
		return 0, err
	}
	defer obj.Body.Close()
	if isOnNode(obj) { // the body need not be read
		return max(0, obj.Size), nil
	}
	return io.Copy(io.Discard, obj.Body)
}

// isOnNode reports whether a node had obj before it was requested.
func isOnNode(obj *cacheapi.Object) bool {
	return obj.Source == cacheapi.Disk || obj.Source == cacheapi.Memory
}

// readList reads the files among args, and parses the other arguments as PATH@VERSION.
func readList(args []string, stdin io.Reader) (*modlist.List, []modname.Name, error) {
	l := modlist.New()
	var words []string // arguments that are not files
	var packages []modname.Name
	for _, arg := range args {
		input, err := modlist.ReadInput(arg, stdin)
		if errors.Is(err, fs.ErrNotExist) {
			arg = strings.Replace(arg, "/...@", "@", 1)
			if n, ok := inMajorVersion(arg); ok {
				packages = append(packages, n)
			} else {
				words = append(words, arg)
			}
			continue
		}
		if err == nil {
			err = l.AddInput(input)
		}
		if _, large := errors.AsType[*textfile.TooLargeError](err); large {
			return nil, nil, settings.Usagef("%w; for a bundle, use 'ringmod import'", err)
		}
		if err != nil {
			return nil, nil, settings.Usagef("%w", err)
		}
	}
	if len(words) == 0 {
		return l, packages, nil
	}
	names, err := parseNames(words)
	return l, append(names, packages...), err
}

func parseNames(words []string) ([]modname.Name, error) {
	names, err := modname.ParseAll(words)
	if text := strings.Join(words, " "); err != nil && text != "" && !strings.Contains(text, "@") {
		return nil, settings.Usagef("%s: no such file; to specify a module, use MODULE@VERSION", text)
	}
	for _, n := range names {
		if n.Version == "" {
			return nil, settings.Usagef("%s: no such file; to specify a module, use MODULE@VERSION or MODULE@latest", n)
		}
		if err == nil {
			err = modlist.New().AddName(n)
		}
	}
	if err != nil {
		return nil, settings.Usagef("%w", err)
	}
	return names, nil
}

func readVersion(ctx context.Context, nodes objectGetter, m module.Version, kind target.Kind) ([]byte, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Err: err}
	}
	return readSmall(ctx, nodes, t)
}

// query resolves a version query, such as latest or a branch name, through the cluster.
func query(ctx context.Context, nodes objectGetter, n modname.Name) (module.Version, error) {
	t, err := target.ForModule(n.Path, target.Latest)
	if n.Version != "latest" {
		t, err = target.ForVersion(module.Version{Path: n.Path, Version: n.Version}, target.Info)
	} else if latest, err := latestListed(ctx, nodes, n.Path); latest != "" || err != nil { // a proxy's @latest may be retracted
		return module.Version{Path: n.Path, Version: latest}, err
	}
	var data []byte
	if err == nil {
		data, err = readSmall(ctx, nodes, t)
	}
	var info struct{ Version string }
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	if err != nil {
		return module.Version{}, err
	}
	return module.Version{Path: n.Path, Version: info.Version}, nil
}
