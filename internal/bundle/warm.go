// Package bundle has a cluster fetch modules ahead, and carries them to clusters that cannot:
// packed in a tar archive of files under their names in the GOPROXY protocol, those of checksum
// databases first. Unpacked, a bundle is a folder for GOPROXY=file://.
package bundle

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/conns"
	"github.com/ringmod/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/modname"
	"github.com/ringmod/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/settings"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/node/sumdb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Warmer has a cluster fetch modules.
type Warmer struct {
	*operate.Client

	Database string // whose proofs go with the modules, in GOSUMDB syntax; "": that of the cluster
	Parallel int    // files that are fetched at the same time

	spec sumdb.Spec    // of Database
	sums *modlist.List // of the go.sum files beside each go.mod
}

// Warm fetches what args name, see wanted.
func (w *Warmer) Warm(ctx context.Context, args []string, stdin io.Reader) error {
	todo, err := w.wanted(args, stdin)
	if err != nil {
		return err
	}
	nodes, stop, err := w.join(ctx)
	if err != nil {
		return err
	}
	defer stop()
	v := newView(w.Client, "fetched")
	targets, err := w.targets(ctx, nodes, todo, v)
	if err != nil {
		return err
	}
	work.Each(ctx, w.Parallel, spread(targets), func(t target.Target) {
		held, size, err := warm(ctx, nodes, t)
		v.done(t, held, size, err)
	})
	err = w.prove(ctx, &sums{nodes: nodes, spec: w.spec}, todo.Modules(), v)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(v.end(), err)
}

// wanted reads what args name, files or module versions, and checks the flags. It tells what
// it has left out.
func (w *Warmer) wanted(args []string, stdin io.Reader) (todo *modlist.List, err error) {
	if w.Parallel < 1 || w.Parallel > 256 {
		return nil, settings.Usagef("--parallel %d: want 1 to 256", w.Parallel)
	}
	if w.Database != "" {
		if w.spec, err = sumdb.ParseSpec(w.Database); err != nil {
			return nil, settings.Usagef("--sumdb: %w", err)
		}
	}
	if todo, err = readList(args, stdin); err == nil {
		w.sums, err = readSums(args)
	}
	if err != nil {
		return nil, err
	}
	w.note(todo.Notes)
	return todo, nil
}

func (w *Warmer) note(notes []string) {
	for _, note := range notes {
		fmt.Fprintf(w.ErrOut, "ringmod: %s\n", operate.Words(note))
	}
}

// spread puts the zips, which are behind, evenly among the small files: those take bandwidth,
// and these only the time to upstream and back.
func spread(targets []target.Target) []target.Target {
	at := slices.IndexFunc(targets, func(t target.Target) bool { return t.Kind == target.Zip })
	if at <= 0 {
		return targets
	}
	small, zips := targets[:at], targets[at:]
	all := make([]target.Target, 0, len(targets))
	for i, t := range small {
		all = append(all, t)
		all = append(all, zips[len(zips)*i/at:len(zips)*(i+1)/at]...)
	}
	return all
}

// targets returns the files that are wanted, those of module graphs included.
func (w *Warmer) targets(ctx context.Context, nodes *cluster.Cluster, todo *modlist.List, v *view) ([]target.Target, error) {
	for _, n := range todo.Queries {
		m, err := resolve(ctx, nodes, n)
		if err != nil {
			return nil, err
		}
		todo.Want(m, true)
	}
	err := todo.Graph(ctx, w.Parallel, func(ctx context.Context, m module.Version) ([]byte, error) {
		t, err := target.ForVersion(m, target.Mod)
		if err != nil {
			return nil, err
		}
		return readSmall(ctx, nodes, t)
	}, func() { v.drawGraph(todo.Len()) })
	if err != nil {
		return nil, err
	}
	needed, err := todo.Targets()
	if err != nil {
		return nil, err
	}
	modules := todo.Modules()
	todo.Include(w.sums)
	targets, err := todo.Targets()
	v.total, v.versions = len(targets), todo.Len()
	if !w.spec.Off() {
		v.total += todo.Len()
	}
	v.need(needed, modules)
	return targets, err
}

// prove fetches what go commands need to check the files against the checksum
// database.
func (w *Warmer) prove(ctx context.Context, s *sums, modules []module.Version, v *view) error {
	if w.spec.Off() {
		return nil
	}
	var mu sync.Mutex // of records
	var records []record
	work.Each(ctx, w.Parallel, modules, func(m module.Version) {
		t, err := target.ForLookup(w.spec.Name, m)
		if err != nil {
			return
		}
		had := s.had == nil || s.had(t)
		r, size, err := s.lookup(ctx, t, m)
		v.done(t, had, size, err)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			records = append(records, r)
		}
	})
	if err := s.prove(ctx, records); err != nil {
		return fmt.Errorf("proving the checksums: %w", err)
	}
	return nil
}

func warm(ctx context.Context, nodes *cluster.Cluster, t target.Target) (held bool, size int64, err error) {
	obj, err := nodes.Get(ctx, cache.Request{Target: t, Mode: cache.AllowFill})
	if err != nil {
		return false, 0, err
	}
	defer obj.Body.Close()
	if obj.Source == cache.Disk || obj.Source == cache.Memory { // it need not be read
		return true, max(0, obj.Size), nil
	}
	size, err = io.Copy(io.Discard, obj.Body)
	return false, size, err
}

// join finds the cluster of the member at --addr, and asks it as a gateway in that
// member's region.
func (w *Warmer) join(ctx context.Context) (nodes *cluster.Cluster, stop func(), err error) {
	name, region, err := w.where(ctx)
	if err != nil {
		return nil, nil, err
	}
	creds, err := w.Credentials()
	if err != nil {
		return nil, nil, err
	}
	follower, err := member.NewFollower( //nolint:contextcheck // it connects later, with the context of its Run
		member.FollowerConfig{Cluster: name, From: w.Addrs(), Credentials: creds.Client})
	if err != nil {
		return nil, nil, err
	}
	others := conns.New(conns.Config{Self: "warm", Region: region, View: follower, Credentials: creds.Client})
	nodes = cluster.New(cluster.Config{Cluster: name, Region: region, Peers: others, View: follower, Logger: slog.New(slog.DiscardHandler)})
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	for _, run := range []func(context.Context) error{follower.Run, others.Run, nodes.Run} {
		group.Go(func() error { return run(running) })
	}
	stop = func() {
		cancel()
		_ = group.Wait()
	}
	patience := time.NewTimer(w.Timeout)
	defer patience.Stop()
	select {
	case <-follower.Joined():
		return nodes, stop, nil
	case <-patience.C:
		err = fmt.Errorf("%s did not tell the members of the cluster within %v; give more time with --timeout", w.Addr, w.Timeout)
	case <-ctx.Done():
		err = ctx.Err()
	}
	stop()
	return nil, nil, err
}

// where asks the member at --addr for the name of its cluster and its region, and for the
// checksum database where none was given.
func (w *Warmer) where(ctx context.Context) (name, region string, err error) {
	conn, err := w.Dial()
	if err != nil {
		return "", "", err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	view, err := ringmodv1.NewClusterServiceClient(conn).GetView(ctx, &ringmodv1.GetViewRequest{})
	if err != nil {
		return "", "", conn.Explain(err)
	}
	status, err := ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{Local: true})
	if err != nil {
		return "", "", conn.Explain(err)
	}
	var self *ringmodv1.MemberStatus
	for _, m := range status.GetMembers() {
		self = m
	}
	if w.Database == "" {
		if w.spec, err = databaseOf(self); err == nil && w.spec.Off() {
			fmt.Fprintln(w.ErrOut, "The cluster has no checksum database: there are no proofs.")
		}
	}
	return view.GetView().GetCluster(), self.GetMember().GetRegion(), err
}

// databaseOf returns the checksum database that a member verifies by, the zero Spec where it
// has none.
func databaseOf(self *ringmodv1.MemberStatus) (sumdb.Spec, error) {
	all := self.GetReport().GetChecksumDatabases()
	if len(all) == 0 {
		return sumdb.Spec{}, nil
	}
	spec, err := sumdb.ParseSpec(cmp.Or(all[0].GetKey(), all[0].GetName()))
	if err != nil {
		return spec, fmt.Errorf("the cluster has the checksum database %s, whose key this member does not tell: give --sumdb NAME+HASH+KEY", operate.Words(all[0].GetName()))
	}
	return spec, nil
}

// readList reads what the arguments of warm name: files, and module versions.
func readList(args []string, stdin io.Reader) (*modlist.List, error) {
	l := modlist.New()
	var words []string // of names
	for _, arg := range args {
		name, data, err := readListed(arg, stdin)
		if errors.Is(err, fs.ErrNotExist) {
			words = append(words, arg)
			continue
		}
		if err == nil {
			err = l.Add(name, data)
		}
		if _, large := errors.AsType[*textfile.TooLargeError](err); large {
			return nil, settings.Usagef("%w; for a bundle, use 'ringmod import'", err)
		}
		if err != nil {
			return nil, settings.Usagef("%w", err)
		}
	}
	if len(words) == 0 {
		return l, nil
	}
	names, err := modname.ParseAll(words)
	if text := strings.Join(words, " "); err != nil && text != "" && !strings.Contains(text, "@") {
		return nil, settings.Usagef("%s: no such file; a module is named module@version", text)
	}
	for _, n := range names {
		if n.Version == "" {
			return nil, settings.Usagef("%s: no such file, and no version of a module: write MODULE@VERSION, or MODULE@latest", n)
		}
		if err == nil {
			err = l.AddName(n)
		}
	}
	if err != nil {
		return nil, settings.Usagef("%w", err)
	}
	return l, nil
}

// readSums reads the go.sum beside each go.mod that args name. It has the modules that 'go mod tidy'
// reads though no build needs them: those that tests of dependencies import.
func readSums(args []string) (*modlist.List, error) {
	l := modlist.New()
	for _, arg := range args {
		if info, err := os.Stat(arg); err == nil && info.IsDir() {
			arg = filepath.Join(arg, "go.mod")
		}
		if filepath.Base(arg) != "go.mod" {
			continue
		}
		name := filepath.Join(filepath.Dir(arg), "go.sum")
		data, err := textfile.List.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			l.Notes = append(l.Notes, arg+" has no go.sum beside it, so that 'go mod tidy' may lack modules: run it here first, and export again")
			continue
		}
		if err == nil && len(bytes.TrimSpace(data)) > 0 {
			err = l.Add(name, data)
		}
		if err != nil {
			return nil, settings.Usagef("%w", err)
		}
	}
	return l, nil
}

// readListed reads the file that an argument names; of a folder its go.mod.
func readListed(arg string, stdin io.Reader) (name string, data []byte, err error) {
	if arg == "-" {
		data, err = textfile.List.ReadAll("standard input", stdin)
		return "standard input", data, err
	}
	if info, err := os.Stat(arg); err == nil && info.IsDir() {
		arg = filepath.Join(arg, "go.mod")
		if _, err := os.Stat(arg); err != nil {
			return arg, nil, fmt.Errorf("%s is a folder without a go.mod", filepath.Dir(arg))
		}
	}
	data, err = textfile.List.ReadFile(arg)
	return arg, data, err
}

// resolve asks the cluster which version a query stands for.
func resolve(ctx context.Context, nodes *cluster.Cluster, n modname.Name) (module.Version, error) {
	t, err := target.ForModule(n.Path, target.Latest)
	if n.Version != "latest" {
		t, err = target.ForVersion(module.Version{Path: n.Path, Version: n.Version}, target.Info)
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
		return module.Version{}, fmt.Errorf("%s: %w", n, err)
	}
	return module.Version{Path: n.Path, Version: info.Version}, nil
}
