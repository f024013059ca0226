package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxProofs  = 512 << 20 // bytes of files of checksum databases in one import
	importWays = 8         // files that are stored side by side
	// maxUnanswered is how many files of a caller that answers are under way (admin.proto). All of
	// them can wait for its answers, which come behind them.
	maxUnanswered = 32
)

// Filler stores what is asked of it; *node.Node is one.
type Filler interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
}

// Namer has lists name what was stored, also where upstream has lost it; *node.Node is one.
type Namer interface {
	Name(ctx context.Context, m module.Version)
}

func (s *service) Import(stream grpc.BidiStreamingServer[ringmodv1.ImportRequest, ringmodv1.ImportResponse]) (err error) {
	ctx, cancel := s.untilEnding(stream.Context())
	defer cancel()
	defer s.end(ctx, "Import", &err)
	if s.cfg.Filler == nil {
		return malformed("this is a gateway and stores no modules: set --addr to a node")
	}
	if err := s.checkStaying(); err != nil {
		return err
	}
	s.order(ctx).InfoContext(ctx, "import requested")
	i := &importer{service: s, fill: s.cfg.Filler, stream: stream, proofs: proofs{files: map[string][]byte{}}, named: map[string]bool{}}
	i.along = &i.proofs
	i.ways.SetLimit(importWays)
	if err := i.measureRoom(ctx); err != nil {
		return err
	}
	err = i.run(ctx)
	_ = i.ways.Wait() // its work tells the caller of its own trouble
	i.outdateLists(ctx)
	if errors.Is(context.Cause(ctx), errStopping) {
		return errStopping
	}
	if err := cmp.Or(err, s.checkStaying()); err != nil {
		return err
	}
	return i.checkRetained(ctx)
}

// checkStaying returns an error if this node is being drained. Its hand-over could end before it
// includes the imported files.
func (s *service) checkStaying() error {
	for _, m := range s.cfg.Membership.Members() {
		if m.Entry.ID == s.cfg.Self && (m.Entry.State == ring.Leaving || m.Entry.State == ring.Left) {
			return &cache.Error{Reason: cache.Busy, Text: "node " + s.cfg.Self + " is leaving the cluster: run the import with the --addr of another node"}
		}
	}
	return nil
}

// importer is one Import.
type importer struct {
	*service

	fill   Filler
	stream grpc.BidiStreamingServer[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
	proofs proofs
	wants  *wants          // nil: the caller does not answer
	along  upstream.Source // proofs or wants
	ways   errgroup.Group
	keep   retention

	stored int // of proofs.names, have been stored as far as they can be

	sending sync.Mutex
	named   map[string]bool // the modules of new versions
}

// proofs are the files of checksum databases that came along.
type proofs struct {
	names []target.Target // of the goroutine that receives
	bytes int

	mu    sync.RWMutex
	files map[string][]byte
}

// NotInBundle starts the error text for a file that an import needs but was not given.
// Older clients match it; newer ones read ErrorDetail.missing_proof.
const NotInBundle = "the bundle has no "

func (p *proofs) Fetch(_ context.Context, t target.Target) (*upstream.Response, error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	data, ok := p.files[t.String()]
	if !ok {
		return nil, &cache.Error{Reason: cache.NotCached, Source: "bundle", Text: NotInBundle + t.String(), MissingProof: cache.MissingFile(t)}
	}
	return response(io.NopCloser(bytes.NewReader(data)), int64(len(data))), nil
}

func (p *proofs) add(t target.Target, data []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes += len(data); p.bytes > maxProofs {
		return malformed("the bundle has more than 512 MiB of checksum proofs: import it in parts")
	}
	if p.files[t.String()] == nil {
		p.names = append(p.names, t)
	}
	p.files[t.String()] = data
	return nil
}

func response(body io.ReadCloser, size int64) *upstream.Response {
	return &upstream.Response{Body: body, Size: size, Source: "bundle"}
}

// brought is one file of a module beside the proofs.
type brought struct {
	upstream.Source

	target target.Target
	open   func() (io.ReadCloser, error)
	size   int64
	h1     string // that came with it
	made   bool   // from other files
}

func (b *brought) Fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	if t.String() != b.target.String() {
		return b.Source.Fetch(ctx, t)
	}
	body, err := b.open()
	if err != nil {
		return nil, &cache.Error{Reason: cache.Internal, Text: "failed to read the imported file", Err: err}
	}
	return response(body, b.size), nil
}

// HasProofs is for upstream.HasProofs.
func (b *brought) HasProofs() bool { return b.Source != upstream.Source(noProofs{}) }

// Check implements upstream.Checker.
func (b *brought) Check(t target.Target, h1 string) error {
	if b.h1 == "" || b.h1 == h1 || t.String() != b.target.String() {
		return nil
	}
	return &cache.Error{Reason: cache.Mismatch, Source: "import", Text: "it has hash " + h1 + ", but its hash file says " + b.h1}
}

func (i *importer) run(ctx context.Context) error {
	for first := true; ; first = false {
		req, err := i.recv()
		if first && req.GetAnswers() {
			i.wants = &wants{ended: ctx.Done(), tell: i.send, waiting: map[string]*want{}}
			i.along = i.wants
			i.ways.SetLimit(maxUnanswered)
		}
		if errors.Is(err, io.EOF) {
			return i.prove(ctx)
		}
		if err != nil {
			return err
		}
		t, err := target.Parse(req.GetTarget())
		if err != nil {
			return malformed("not a GOPROXY protocol path: " + req.GetTarget())
		}
		if err := i.file(ctx, t, req); err != nil && !errors.Is(err, errTakenBack) {
			return err
		}
	}
}

// file receives one file and has it stored.
func (i *importer) file(ctx context.Context, t target.Target, first *ringmodv1.ImportRequest) error {
	in := &incoming{recv: i.recv, next: first, left: upstream.Limit(t.Kind)}
	b := &brought{Source: i.along, target: t, h1: first.GetH1(), made: first.GetMade()}
	switch {
	case t.Kind == target.Zip:
		return i.zip(ctx, b, in)
	case !t.Kind.Immutable():
		return malformed("a bundle may contain only immutable files, not " + t.String())
	}
	data, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	if t.Kind.Sumdb() {
		return i.proofs.add(t, data)
	}
	b.size, b.open = int64(len(data)), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	return i.store(ctx, b, func() {})
}

func (i *importer) zip(ctx context.Context, b *brought, in io.Reader) error {
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	drop := func() { _ = file.Close() }
	if b.size, err = io.Copy(file, in); err != nil {
		drop()
		return err
	}
	b.open = func() (io.ReadCloser, error) { return os.Open(file.Name()) }
	return i.store(ctx, b, drop)
}

// store begins to store a file of a module, when what proves it is there. done is
// called when it is over.
func (i *importer) store(ctx context.Context, b *brought, done func()) error {
	if err := i.prove(ctx); err != nil {
		done()
		return err
	}
	i.ways.Go(func() error {
		defer done()
		if b.made && i.better(ctx, b) { // which lists name
			i.send(&ringmodv1.ImportResponse{Target: b.target.String()})
			return nil
		}
		i.tell(ctx, b.target, func() (bool, error) { return i.retain(ctx, b, func() (bool, error) { return i.bring(ctx, b) }) })
		return nil
	})
	return nil
}

// prove stores the proofs, each as far as it can be proven itself.
func (i *importer) prove(ctx context.Context) error {
	ctx = upstream.WithBundle(ctx, &i.proofs)
	names := i.proofs.names[i.stored:]
	i.stored = len(i.proofs.names)
	for _, kind := range []target.Kind{target.SumdbLookup, target.SumdbTile} { // a record brings the head that a tile is proven by
		work.Each(ctx, importWays, names, func(t target.Target) {
			if t.Kind == kind {
				i.tell(ctx, t, func() (bool, error) { return i.get(ctx, t, nil) })
			}
		})
	}
	return ctx.Err()
}

// tell calls get, which has t stored, and tells the caller what came of it.
func (i *importer) tell(ctx context.Context, t target.Target, get func() (held bool, err error)) {
	resp := &ringmodv1.ImportResponse{Target: t.String()}
	var held bool
	var err error
	func() {
		defer work.Recover(ctx, i.cfg.Logger, "serving an admin request", &err, "about", t.String())
		held, err = get()
	}()
	if namer, ok := i.fill.(Namer); ok && err == nil && !held && t.Kind == target.Info {
		namer.Name(context.WithoutCancel(upstream.WithoutBundle(ctx)), t.Module())
		i.sending.Lock()
		i.named[t.Path] = true
		i.sending.Unlock()
	}
	if err != nil && ctx.Err() != nil { // the end of the call tells why
		return
	}
	if err != nil {
		failed, ok := errors.AsType[*cache.Error](err)
		if !ok {
			failed = &cache.Error{Reason: cache.Internal, Text: "internal error while storing the file", Err: err}
		}
		resp.Error = wire.Detail(failed)
	}
	resp.Held = held
	i.send(resp)
}

// outdateLists has all members look again at the lists of what was stored. Those of modules beyond maxOrders
// they look at within a minute anyway.
func (i *importer) outdateLists(ctx context.Context) {
	if i.cfg.Refreshes == nil || len(i.named) == 0 {
		return
	}
	var subjects []refresh.Subject
	for path := range i.named {
		if subjects = append(subjects, refresh.Subject{Path: path}); len(subjects) == maxOrders {
			break
		}
	}
	if orders, err := i.cfg.Refreshes.Orders.Give(subjects...); err == nil {
		i.outdate(ctx, orders...)
	}
}

func (i *importer) send(resp *ringmodv1.ImportResponse) {
	i.sending.Lock()
	defer i.sending.Unlock()
	_ = i.stream.Send(resp) // a caller that has left ends Recv
}

// recv returns what belongs to a file.
func (i *importer) recv() (*ringmodv1.ImportRequest, error) {
	for {
		req, err := i.stream.Recv()
		if err != nil || i.wants == nil || !i.wants.answer(req) {
			return req, err
		}
	}
}

// better reports whether the file of b is available from upstream or another node, and stores that one.
func (i *importer) better(ctx context.Context, b *brought) bool {
	_, err := i.retain(ctx, b, func() (bool, error) {
		return i.fetch(ctx, cache.Request{Target: b.target, Mode: cache.AllowFill, Whole: true}, nil)
	})
	return err == nil
}

// bring has b stored. Proofs in a folder that prove nothing do not keep it from being proven by the database itself.
func (i *importer) bring(ctx context.Context, b *brought) (held bool, err error) {
	held, err = i.get(upstream.WithBundle(ctx, b), b.target, b)
	if i.wants.mayMislead(err) {
		alone := *b
		alone.Source = noProofs{}
		held, err = i.get(upstream.WithBundle(ctx, &alone), b.target, b)
	}
	return held, err
}

// get makes the node fetch t from the bundle, and returns when it is stored.
func (i *importer) get(ctx context.Context, t target.Target, b *brought) (held bool, err error) {
	return i.fetch(ctx, cache.Request{Target: t, Mode: cache.Coordinate, Hops: wire.MaxHops, Whole: true}, b)
}

// fetch returns when the file is cached and, if it belongs to a module, archived. Unless b is nil,
// the cached file must have its content.
func (i *importer) fetch(ctx context.Context, req cache.Request, b *brought) (held bool, err error) {
	obj, err := i.fill.Get(ctx, req)
	if err != nil {
		return false, err
	}
	defer obj.Body.Close()
	if b != nil && !b.made && !obj.Verified && obj.H1 != "" && obj.Source != cache.Upstream {
		if err := b.compare(ctx, obj.H1); err != nil {
			return false, err
		}
	}
	if i.keep.secure != nil && !req.Target.Kind.Sumdb() {
		err = i.keep.secure(upstream.WithoutBundle(ctx), req.Target, obj)
	}
	return obj.Source == cache.Disk, err
}

// compare returns an error unless b has the hash of the go.mod or zip that the cluster already has.
func (b *brought) compare(ctx context.Context, cached string) error {
	body, err := b.open()
	if err != nil {
		return err
	}
	defer body.Close()
	var h1 string
	if zip, ok := body.(io.ReaderAt); ok && b.target.Kind == target.Zip {
		h1, err = verify.New(1).Zip(ctx, b.target.Module(), zip, b.size)
	} else {
		var data []byte
		if data, err = io.ReadAll(body); err == nil {
			h1, err = verify.Mod(b.target, data)
		}
	}
	if err != nil || h1 == cached {
		return err
	}
	return &cache.Error{Reason: cache.Mismatch, Source: "import", Text: "it has hash " + h1 + ", but the cluster already has this version with hash " + cached}
}

// errTakenBack ends a file that the caller could not read to its end.
var errTakenBack = errors.New("file withdrawn by the client")

// incoming reads one file.
type incoming struct {
	recv  func() (*ringmodv1.ImportRequest, error)
	next  *ringmodv1.ImportRequest // nil: to be received
	left  int64
	data  []byte
	ended bool
}

func (in *incoming) Read(p []byte) (int, error) {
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
			return 0, errTakenBack
		}
		in.data, in.ended = req.GetData(), req.GetLast()
		if in.left -= int64(len(in.data)); in.left < 0 {
			return 0, malformed("a file of the bundle is larger than the go command accepts")
		}
	}
	n := copy(p, in.data)
	in.data = in.data[n:]
	return n, nil
}
