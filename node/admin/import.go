package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxProofBytes     = 512 << 20 // maximum total size of the checksum database files ("proofs") in one import
	importConcurrency = 8         // files stored concurrently, unless the client sends proofs on demand
	// maxUnacknowledged is the maximum number of files in flight from a client that sends proofs on
	// demand (see admin.proto). That many files must be processed concurrently: otherwise receiving
	// would block, and the proofs that follow them on the stream would never be read.
	maxUnacknowledged = 32
	maxImportDelay    = 10 * time.Second // between attempts while another node fetches the same version
)

// Filler returns objects, fetching and storing them on a miss. *node.Node implements it.
type Filler interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	// Name adds an imported version to its module's list, even if upstream no longer has it.
	Name(ctx context.Context, m module.Version)
}

func (s *service) Import(stream grpc.BidiStreamingServer[ringmodv1.ImportRequest, ringmodv1.ImportResponse]) (err error) {
	ctx, cancel := s.withShutdown(stream.Context())
	defer cancel()
	defer s.finish(ctx, "Import", &err)
	if err := s.checkNotLeaving(); err != nil {
		return err
	}
	s.operatorLog(ctx).InfoContext(ctx, "import requested")
	i := &importer{service: s, fill: s.cfg.Filler, stream: stream, proofs: proofs{files: map[string][]byte{}}, updated: map[string]bool{}}
	i.proofSource = i.proofs.supply
	i.group.SetLimit(importConcurrency)
	i.prepareRetention()
	err = i.run(ctx)
	_ = i.group.Wait() // each goroutine reports its own error to the client
	i.invalidateModules(ctx, slices.Collect(maps.Keys(i.updated))...)
	if errors.Is(context.Cause(ctx), errStopping) {
		return errStopping
	}
	if err := cmp.Or(err, s.checkNotLeaving()); err != nil {
		return err
	}
	i.awaitReplication(ctx)
	return nil
}

// checkNotLeaving fails if this node is draining, because the drain could miss imported files.
func (s *service) checkNotLeaving() error {
	if m, ok := s.member(s.cfg.Self); ok && (m.Entry.State == ring.Leaving || m.Entry.State == ring.Left) {
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: "node " + s.cfg.Self + " is leaving the cluster: run the import with the --addr of another node"}
	}
	return nil
}

type importer struct {
	*service

	fill        Filler
	stream      grpc.BidiStreamingServer[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
	proofs      proofs
	requester   *proofRequester // nil unless the client sends proofs on demand
	proofSource supplier        // that of i.requester if it is set, otherwise that of i.proofs
	group       errgroup.Group
	retention   retention

	proofsDone int // number of proofs.names already processed

	// mu serializes sends on i.stream and guards i.updated.
	mu      sync.Mutex
	updated map[string]bool // paths of the modules with new versions
}

// proofs holds the checksum database files that the client sent ahead of the modules.
type proofs struct {
	names []target.Target // used only by the receiving goroutine
	heads []bundleHead    // not merged yet; also used only by that goroutine
	bytes int

	mu    sync.RWMutex
	files map[string][]byte
}

const notInBundle = "the bundle has no "

func (p *proofs) supply(_ context.Context, t target.Target) (io.ReadCloser, int64, error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	data, ok := p.files[t.String()]
	if !ok {
		err := &cacheapi.Error{Reason: cacheapi.NotCached, Source: "bundle", Text: notInBundle + t.String(), MissingProof: cacheapi.MissingFile(t)}
		if t.Kind == target.SumdbTile { // an online node has a tree of its own, and fetches the link to it
			err.Err = upstream.ErrNotBrought
		}
		return nil, 0, err
	}
	return io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
}

func (p *proofs) add(t target.Target, data, head []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes += len(data) + len(head); p.bytes > maxProofBytes {
		return malformed("the bundle has more than 512 MiB of checksum proofs: import it in parts")
	}
	if p.files[t.String()] == nil {
		p.names = append(p.names, t)
	}
	if len(head) > 0 {
		p.heads = append(p.heads, bundleHead{t.DB, head})
	}
	p.files[t.String()] = data
	return nil
}

// supplier is the type of cacheapi.Import.Open.
type supplier = func(context.Context, target.Target) (io.ReadCloser, int64, error)

// importedFile supplies one module file that the client sent. Requests for other
// files, such as proofs, go to its proofs field.
type importedFile struct {
	proofs    supplier
	target    target.Target
	open      func() (io.ReadCloser, error)
	size      int64
	h1        string // expected hash sent by the client, or ""
	generated bool   // the client lacked the original and generated this file from the version's other files
}

func (b *importedFile) supply(ctx context.Context, t target.Target) (io.ReadCloser, int64, error) {
	if t.String() != b.target.String() {
		return b.proofs(ctx, t)
	}
	body, err := b.open()
	if err != nil {
		return nil, 0, &cacheapi.Error{Reason: cacheapi.Internal, Text: "failed to read the imported file", Err: err}
	}
	return body, b.size, nil
}

func (b *importedFile) check(t target.Target, h1 string) error {
	if b.h1 == "" || b.h1 == h1 || t.String() != b.target.String() {
		return nil
	}
	if t.Kind == target.Mod {
		return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "import", Text: "it differs from the go.mod in its zip: correct or delete the wrong file"}
	}
	return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "import", Text: "it has hash " + h1 + ", but its hash file says " + b.h1}
}

func (i *importer) run(ctx context.Context) error {
	for first := true; ; first = false {
		req, err := i.recv()
		if first && req.GetAnswers() {
			i.requester = &proofRequester{done: ctx.Done(), send: i.send, pending: map[string]*proofRequest{}}
			i.proofSource = i.requester.supply
			i.group.SetLimit(maxUnacknowledged)
		}
		if errors.Is(err, io.EOF) {
			return i.storeProofs(ctx)
		}
		if err != nil {
			return err
		}
		t, err := target.Parse(req.GetTarget())
		if err != nil {
			return malformed("not a GOPROXY protocol path: " + req.GetTarget())
		}
		if err := i.receiveFile(ctx, t, req); err != nil && !errors.Is(err, errWithdrawn) {
			return err
		}
	}
}

// receiveFile reads one file. It buffers a checksum database file, or starts storing a module file.
func (i *importer) receiveFile(ctx context.Context, t target.Target, first *ringmodv1.ImportRequest) error {
	in := &fileReader{recv: i.recv, next: first, remaining: upstream.Limit(t.Kind)}
	b := &importedFile{proofs: i.proofSource, target: t, h1: first.GetH1(), generated: first.GetMade()}
	switch {
	case first.GetPresent() && t.Kind.Immutable() && !t.Kind.Sumdb():
		i.keepPresent(ctx, b)
		return nil
	case t.Kind == target.Zip:
		return i.receiveZip(ctx, b, in)
	case !t.Kind.Immutable():
		return malformed("a bundle may contain only immutable files, not " + t.String())
	}
	data, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	if t.Kind.Sumdb() {
		return i.proofs.add(t, data, first.GetTreeHead())
	}
	b.size, b.open = int64(len(data)), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	return i.store(ctx, b, func() {})
}

// keepPresent starts to protect a file that the client has not sent, because this node has it.
func (i *importer) keepPresent(ctx context.Context, b *importedFile) {
	i.group.Go(func() error {
		resp := &ringmodv1.ImportResponse{Target: b.target.String()}
		var err error
		resp.Held, err = i.retain(ctx, b, func() (bool, error) {
			h, err := i.cfg.Holder.Holding(ctx, b.target)
			if err == nil && h.GetCopy() == nil {
				err = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node has just evicted it: run the import again"}
			}
			return err == nil, err
		})
		i.report(ctx, resp, err)
		return nil
	})
}

func (i *importer) receiveZip(ctx context.Context, b *importedFile, in io.Reader) error {
	file, size, err := sysfile.CopyToTemp(in)
	if err != nil {
		return err
	}
	b.size = size
	b.open = func() (io.ReadCloser, error) { return os.Open(file.Name()) }
	return i.store(ctx, b, func() { _ = file.Close() })
}

// store stores any buffered proofs, and then starts storing the file b in the background. It calls
// done() when it no longer needs b.
func (i *importer) store(ctx context.Context, b *importedFile, done func()) error {
	if err := i.storeProofs(ctx); err != nil {
		done()
		return err
	}
	i.group.Go(func() error {
		defer done()
		if b.generated && i.fetchOriginal(ctx, b) { // the original came from the cache or upstream, so skip adding the version to its module's list
			i.send(&ringmodv1.ImportResponse{Target: b.target.String()})
			return nil
		}
		i.storeAndReport(ctx, b.target, func() (bool, error) { return i.retain(ctx, b, func() (bool, error) { return i.storeFile(ctx, b) }) })
		return nil
	})
	return nil
}

// storeProofs verifies and stores the proofs received since the last call.
func (i *importer) storeProofs(ctx context.Context) error {
	names := i.proofs.names[i.proofsDone:]
	i.proofsDone = len(i.proofs.names)
	i.mergeHeads(ctx, names)
	for _, kind := range []target.Kind{target.SumdbLookup, target.SumdbTile} { // lookups go first, because they supply the tree head that verifies the tiles
		work.Each(ctx, importConcurrency, names, func(t target.Target) {
			if t.Kind == kind {
				i.storeAndReport(ctx, t, func() (bool, error) {
					return i.get(ctx, t, &cacheapi.Import{Open: i.proofs.supply, HasProofs: true}, nil)
				})
			}
		})
	}
	return ctx.Err()
}

func (i *importer) storeAndReport(ctx context.Context, t target.Target, store func() (existed bool, err error)) {
	resp := &ringmodv1.ImportResponse{Target: t.String()}
	var existed bool
	var err error
	func() {
		defer work.Recover(ctx, i.cfg.Logger, "serving an admin request", &err, "about", t.String())
		existed, err = store()
	}()
	if err == nil && t.Kind == target.Info { // even a stored version may lack a list
		i.cfg.Filler.Name(context.WithoutCancel(ctx), t.Module())
	}
	if err == nil && !existed && t.Kind == target.Info {
		i.mu.Lock()
		i.updated[t.Path] = true
		i.mu.Unlock()
	}
	resp.Held = existed
	i.report(ctx, resp, err)
}

// report sends the result for one file.
func (i *importer) report(ctx context.Context, resp *ringmodv1.ImportResponse, err error) {
	if err != nil && ctx.Err() != nil { // the import was canceled, which the RPC's status reports
		return
	}
	if err != nil {
		cacheErr, ok := errors.AsType[*cacheapi.Error](err)
		if !ok {
			cacheErr = &cacheapi.Error{Reason: cacheapi.Internal, Text: "internal error while storing the file", Err: err}
		}
		resp.Error = wire.Detail(cacheErr)
	}
	i.send(resp)
}

func (i *importer) send(resp *ringmodv1.ImportResponse) {
	i.mu.Lock()
	defer i.mu.Unlock()
	_ = i.stream.Send(resp) // if the client has disconnected, Recv reports it
}

// recv returns the client's next message. Replies to proof requests go to i.requester instead.
func (i *importer) recv() (*ringmodv1.ImportRequest, error) {
	for {
		req, err := i.stream.Recv()
		if err != nil || i.requester == nil || !i.requester.handleReply(req) {
			return req, err
		}
	}
}

// fetchOriginal tries to get the original of b, a file that the client generated, from the cache or
// upstream. It reports whether it succeeded.
func (i *importer) fetchOriginal(ctx context.Context, b *importedFile) bool {
	_, err := i.retain(ctx, b, func() (bool, error) {
		return i.fetch(ctx, cacheapi.Request{Target: b.target, Mode: cacheapi.AllowFill, Whole: true}, nil)
	})
	return err == nil
}

// storeFile stores b. If the client's proofs may have caused a failure, it retries without them.
func (i *importer) storeFile(ctx context.Context, b *importedFile) (existed bool, err error) {
	files := &cacheapi.Import{Open: b.supply, Check: b.check, HasProofs: true}
	existed, err = i.get(ctx, b.target, files, b)
	for delay := 100 * time.Millisecond; errors.Is(err, fault.ErrConcurrent) && delay < maxImportDelay; delay *= 2 {
		if err = work.Sleep(ctx, work.Jitter(delay, 1)); err == nil { // the other node may be waiting for this one
			existed, err = i.get(ctx, b.target, files, b)
		}
	}
	if i.requester.mayHaveCaused(err) {
		withoutProofs := *b
		withoutProofs.proofs = noProofs
		existed, err = i.get(ctx, b.target, &cacheapi.Import{Open: withoutProofs.supply, Check: b.check}, b)
	}
	return existed, err
}

// get makes the node fill t from the import's files instead of upstream, and returns when t is
// stored.
func (i *importer) get(ctx context.Context, t target.Target, files *cacheapi.Import, b *importedFile) (existed bool, err error) {
	return i.fetch(ctx, cacheapi.Request{Target: t, Purpose: purpose.Import, Mode: cacheapi.Coordinate, Hops: wire.MaxHops, Whole: true, Import: files}, b)
}

// fetch runs req and waits until the file is cached. For a module file, it also waits until the
// file is in the archive, if there is a writable one, or else until its hash is confirmed. It reports whether the node already had the
// file on disk. It fails if the cluster has an unverified go.mod or zip that differs from b, the
// client's copy, unless b is nil or was generated by the client.
func (i *importer) fetch(ctx context.Context, req cacheapi.Request, b *importedFile) (existed bool, err error) {
	obj, err := i.fill.Get(ctx, req)
	if err != nil {
		return false, err
	}
	defer obj.Body.Close()
	if b != nil && !b.generated && !obj.Verified && obj.H1 != "" && obj.Source != cacheapi.Upstream {
		if err := b.compare(ctx, obj.H1); err != nil {
			return false, err
		}
	}
	switch {
	case req.Target.Kind.Sumdb():
	case i.retention.secure != nil:
		err = i.retention.secure(ctx, req.Target, obj)
	case !obj.Verified && obj.H1 != "":
		err = i.cfg.ConfirmHash(ctx, req.Target, obj.H1)
	}
	return obj.Source == cacheapi.Disk, err
}

// compare returns an error unless b, a go.mod or zip, has the same hash as the cached copy.
func (b *importedFile) compare(ctx context.Context, cached string) error {
	body, err := b.open()
	if err != nil {
		return err
	}
	defer body.Close()
	var h1 string
	if zip, ok := cacheapi.RandomAccess(body); ok && b.target.Kind == target.Zip {
		h1, err = verify.New(1).Zip(ctx, b.target.Module(), zip, b.size, cacheapi.Options{})
	} else {
		var data []byte
		if data, err = io.ReadAll(body); err == nil {
			h1, err = verify.Mod(b.target, data)
		}
	}
	if err != nil || h1 == cached {
		return err
	}
	return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "import", Text: "it has hash " + h1 + ", but the cluster already has this version with hash " + cached}
}

// errWithdrawn means that the client abandoned a file that it could not read completely.
var errWithdrawn = errors.New("file withdrawn by the client")

type fileReader struct {
	recv      func() (*ringmodv1.ImportRequest, error)
	next      *ringmodv1.ImportRequest // the file's first message, until it is consumed
	remaining int64
	data      []byte
	ended     bool
}

func (in *fileReader) Read(p []byte) (int, error) {
	for len(in.data) == 0 {
		if in.ended {
			return 0, io.EOF
		}
		req := in.next
		in.next = nil
		if req == nil {
			var err error
			if req, err = in.recv(); err != nil {
				if errors.Is(err, io.EOF) {
					err = malformed("the last file of the bundle is truncated")
				}
				return 0, err
			}
			if req.GetTarget() != "" {
				return 0, malformed("a file starts before the previous one has ended: " + req.GetTarget())
			}
		}
		if req.GetAbsent() {
			return 0, errWithdrawn
		}
		in.data, in.ended = req.GetData(), req.GetLast()
		if in.remaining -= int64(len(in.data)); in.remaining < 0 {
			return 0, malformed("a file of the bundle is larger than the go command accepts")
		}
	}
	n := copy(p, in.data)
	in.data = in.data[n:]
	return n, nil
}
