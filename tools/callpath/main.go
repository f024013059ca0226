// Callpath counts how much of the product lies between the socket and the disk.
//
// A client asks a gateway for a zip that is cached nowhere. The gateway asks a node over
// gRPC, which fetches the zip from an upstream proxy, verifies it, stores it and streams it
// back. All of them run in this process, and an execution trace of the request has the stack
// of every system call, wait and new goroutine. A function counts when it stands on one of
// these stacks: it lies between two points at which the request meets the world. What it calls
// on the side, such as a parser or a getter, does not count, nor do test servers, generated
// code, and what runs without any request, too. The stacks of several requests are put
// together, as not every one of them waits at the same places.
//
//	go run ./tools/callpath
//
// Run it at the top of the repository. It prints the functions by package, and fails when there are more than the limits below.
package main

import (
	"bytes"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime/trace"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
)

const (
	product  = "github.com/ringmod/ringmod/"
	rounds   = 9
	versions = 8 // of the module that are asked for in each
)

// Limits of a cold zip's way.
const (
	maxFunctions = 182
	maxFiles     = 57
)

func main() {
	t := &bench{}
	defer t.end()
	url := start(t)
	get(t, url+"/example.com/m/@v/v1.0.0.zip") // which connects them all
	time.Sleep(6 * time.Second)                // until all of it is stored
	idle := functions(t, func() { time.Sleep(3 * time.Second) })
	cold := map[string]int{}
	for round := range rounds {
		for name := range functions(t, func() {
			for i := range versions {
				get(t, fmt.Sprintf("%s/example.com/m/@v/v1.%d.0.zip", url, 1+round*versions+i))
			}
		}) {
			cold[name]++
		}
	}
	maps.DeleteFunc(cold, func(name string, times int) bool { return idle[name] || times <= rounds/2 })
	names := slices.Sorted(maps.Keys(cold))
	perPackage, files := map[string]int{}, map[string]bool{}
	for _, name := range names {
		file, _, _ := strings.Cut(name, " ")
		perPackage[path.Dir(file)]++
		files[file] = true
	}
	fmt.Printf("a cold zip runs through %d functions in %d files\n", len(names), len(files))
	for _, pkg := range slices.Sorted(maps.Keys(perPackage)) {
		fmt.Printf("%4d %s\n", perPackage[pkg], pkg)
	}
	fmt.Println(strings.Join(names, "\n"))
	if len(names) > maxFunctions || len(files) > maxFiles {
		t.Fatalf("want at most %d functions in %d files", maxFunctions, maxFiles)
	}
}

// functions returns those of the product that stood on a stack while do ran, as "file function".
func functions(t testing.TB, do func()) map[string]bool {
	t.Helper()
	var recorded bytes.Buffer
	if err := trace.Start(&recorded); err != nil {
		t.Fatal(err)
	}
	do()
	trace.Stop()
	file := filepath.Join(t.TempDir(), "trace")
	if err := os.WriteFile(file, recorded.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for _, kind := range []string{"net", "sync", "syscall", "sched"} {
		profile, err := exec.CommandContext(t.Context(), "go", "tool", "trace", "-pprof="+kind, file).Output()
		if err == nil {
			err = os.WriteFile(file+kind, profile, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := exec.CommandContext(t.Context(), "go", "tool", "pprof", "-raw", file+kind).Output()
		if err != nil {
			t.Fatal(err)
		}
		for _, frame := range frames.FindAllStringSubmatch(string(text), -1) {
			file, ours := strings.CutPrefix(frame[1], product) // as -trimpath writes it
			if !ours {
				file, ours = strings.CutPrefix(frame[1], root+"/")
			}
			if ours && isProduct(file) {
				found[file+" "+enclosing(t, file, frame[2])] = true
			}
		}
	}
	return found
}

// frames finds file and line in the text of a profile.
var frames = regexp.MustCompile(` (\S+\.go):(\d+)`)

// enclosing returns the declared function that a line of a file belongs to. The compiler has
// other names for closures, and for what is inlined.
func enclosing(t testing.TB, file, line string) string {
	t.Helper()
	set := token.NewFileSet()
	parsed, err := parser.ParseFile(set, file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	at, _ := strconv.Atoi(line) // the expression has found digits
	for _, each := range parsed.Decls {
		f, ok := each.(*ast.FuncDecl)
		if !ok || at < set.Position(f.Pos()).Line || at > set.Position(f.End()).Line {
			continue
		}
		if f.Recv == nil {
			return f.Name.Name
		}
		return types.ExprString(f.Recv.List[0].Type) + "." + f.Name.Name
	}
	return "init"
}

// isProduct reports whether file is neither test nor generated.
func isProduct(file string) bool {
	return !strings.HasPrefix(file, "proto/") && !strings.Contains(file, "test/")
}

func get(t testing.TB, url string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || !bytes.HasPrefix(body, []byte("PK")) {
		t.Fatalf("%s: %s, %d bytes, %v", url, resp.Status, len(body), err)
	}
}

// start returns the URL of a gateway in front of one node with an empty disk.
func start(t testing.TB) string {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	member := ringtest.Node("n1", "eu")
	member.Addr = listener.Addr().String()
	view := ringtest.View(t, member)
	startNode(t, listener, ringtest.Still(view), log)
	conns := conns.New(conns.Config{Self: "g1", Region: "eu", View: ringtest.Still(view), Logger: log})
	background(t, conns.Run)
	nodes := cluster.New(cluster.Config{Cluster: "test", Region: "eu", Peers: conns, View: ringtest.Still(view), SpoolDir: t.TempDir(), Logger: log})
	background(t, nodes.Run)
	front, err := gateway.New(gateway.Config{Cache: nodes, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(front)
	web.Config = gateway.Server(front, log)
	web.Start()
	t.Cleanup(web.Close)
	return web.URL
}

func startNode(t testing.TB, listener net.Listener, view ringtest.Cluster, log *slog.Logger) {
	t.Helper()
	var modules []upstreamtest.Module
	for i := range 1 + rounds*versions {
		modules = append(modules, upstreamtest.Module{Path: "example.com/m", Version: fmt.Sprintf("v1.%d.0", i), Pad: 1 << 20})
	}
	outside := upstreamtest.New(t, modules...)
	client, err := upstream.New(upstream.Config{List: outside.URL, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir(), Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = disk.Close() })
	others := conns.New(conns.Config{Self: "n1", Region: "eu", View: view, Logger: log})
	background(t, others.Run)
	spec, err := sumdb.ParseSpec(outside.SumdbKey() + " " + outside.SumdbURL())
	if err != nil {
		t.Fatal(err)
	}
	files := &node.ChecksumFiles{Store: disk, Documents: disk, Writes: node.NewWriteBehind(disk, log)}
	db, err := sumdb.New(sumdb.Config{Spec: spec, Remote: remote{client, spec}, Storage: files, Heads: files, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{
		Store: disk, Documents: disk, Upstream: client, Databases: []*sumdb.DB{db}, Writes: files.Writes, Logger: log,
		Peers: peer.New(peer.Config{Self: "n1", Region: "eu", View: view.View, Nodes: others, Logger: log}),
	})
	background(t, func(ctx context.Context) error { return n.Run(ctx, time.Second) })
	server := grpc.NewServer(wire.ServerOptions(new(wire.Pool))...)
	node.Register(server, node.ServiceConfig{Cache: n, Holder: n, Logger: log})
	go server.Serve(listener) //nolint:errcheck // ends by Stop
	t.Cleanup(server.Stop)
}

// remote is the way to the checksum database.
type remote struct {
	client *upstream.Client
	spec   sumdb.Spec
}

func (r remote) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	resp, err := r.client.FetchSumdb(ctx, t, r.spec.URL)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

// background runs a task until the test ends.
func background(t testing.TB, run func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
}

// bench is what the test servers need of a test. What fails ends the program.
type bench struct {
	testing.TB

	cleanups []func()
}

func (*bench) Helper()                  {}
func (*bench) Context() context.Context { return context.Background() }
func (b *bench) Cleanup(f func())       { b.cleanups = append(b.cleanups, f) }

func (b *bench) Fatal(args ...any) { b.Fatalf("%s", fmt.Sprint(args...)) }

func (b *bench) Fatalf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	b.end()
	os.Exit(1)
}

func (b *bench) TempDir() string {
	dir, err := os.MkdirTemp("", "ringmod-callpath-")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func (b *bench) end() {
	for _, f := range slices.Backward(b.cleanups) {
		f()
	}
	b.cleanups = nil
}
