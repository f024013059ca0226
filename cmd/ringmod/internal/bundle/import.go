package bundle

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modfolder"
	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Import uploads the named bundles, except for files that the node already has. "-" means stdin.
//
// The proofs of all seekable bundles are sent first, so the order of the bundles does not matter. A
// pipe cannot be read twice, so it is sent in full, after those proofs.
func Import(ctx context.Context, c *admincmd.Client, names []string, stdin io.Reader) error {
	i := &importer{report: newReporter(c, "stored"), unverified: newUnverifiedSet(names, ""), guard: c.PrivateGuard(ctx), public: map[string]bool{}}
	i.ages.refused = map[module.Version]bool{}
	defer i.close()
	if err := i.open(names, stdin); err != nil {
		return err
	}
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	i.cacheClient = ringmodv1.NewCacheServiceClient(conn)
	if i.stream, err = ringmodv1.NewAdminServiceClient(conn).Import(ctx); err != nil {
		return conn.Explain(err)
	}
	sent := make(chan error, 1)
	go func() { sent <- i.send(ctx) }()
	if err := i.receive(); err != nil {
		cancel()
		if sendErr := <-sent; sendErr != nil && !errors.Is(sendErr, io.EOF) && !errors.Is(sendErr, context.Canceled) {
			return sendErr
		}
		return i.report.streamError(conn, err)
	}
	err = <-sent
	if err != nil && i.report.total+i.report.proofs == 0 && i.vulns == nil {
		return err
	}
	err = errors.Join(err, i.report.finish(), i.ages.upload(ctx, conn, c.ErrOut), i.uploadVulnDB(ctx, conn))
	if !c.JSON {
		i.unverified.addClusterTrees(ctx, c)
		i.unverified.explain(c.Out)
	}
	return err
}

type importer struct {
	report      *reporter
	unverified  *unverifiedSet
	guard       admincmd.PrivateGuard
	public      map[string]bool // the modules for which a bundle has a checksum record
	bundles     []*source
	vulns       *vulndb.Snapshot // newest vulnerability database in the bundles, or nil
	ages        importedAges
	cacheClient ringmodv1.CacheServiceClient
	stream      grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
}

// source is a bundle that is being imported.
type source struct {
	name     string
	file     io.Reader
	seeker   io.Seeker // nil if the bundle can be read only once
	close    func() error
	holdings map[string]*ringmodv1.Holding // the node's state for the bundle's module files, by target
}

func (i *importer) open(names []string, stdin io.Reader) error {
	for _, name := range names {
		s := &source{name: name, file: stdin, close: func() error { return nil }}
		f, ok := stdin.(*os.File)
		if name != "-" {
			var err error
			if f, err = os.Open(name); err != nil {
				return settings.Usagef("%w", err)
			}
			s.file, s.close, ok = f, f.Close, true
		}
		if info, err := f.Stat(); ok && err == nil && info.Mode().IsRegular() {
			s.seeker = f
		}
		i.bundles = append(i.bundles, s)
	}
	return nil
}

func (i *importer) close() {
	for _, s := range i.bundles {
		_ = s.close()
	}
}

// send sends the proofs of the seekable bundles, then everything else. It returns io.EOF if the
// node ended the call. If a bundle is corrupt, the files before the error are still sent.
func (i *importer) send(ctx context.Context) error {
	var errs []error
	var pipes, seekable []*source
	for _, s := range i.bundles {
		if s.seeker == nil {
			pipes = append(pipes, s)
			continue
		}
		err := i.sendProofs(ctx, s)
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			return err
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		}
		seekable = append(seekable, s)
	}
	for _, s := range slices.Concat(pipes, seekable) {
		err := i.sendModules(s)
		if errors.Is(err, io.EOF) {
			return err
		}
		if err != nil && s.seeker == nil { // for a seekable bundle, sendProofs already returned the error
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		}
	}
	return errors.Join(append(errs, i.stream.CloseSend())...)
}

// sendProofs sends a seekable bundle's proofs, sets s.holdings and rewinds the bundle.
func (i *importer) sendProofs(ctx context.Context, s *source) error {
	var modules []string
	err := walkBundle(s.file, i.readVulnDB, func(f file) error {
		i.observe(s, f)
		if f.Kind.Sumdb() {
			i.report.expect(f.Target, f.size)
			return sendFile(i.stream, f)
		}
		modules = append(modules, f.String())
		return nil
	})
	if errors.Is(err, io.EOF) {
		return err
	}
	s.holdings = statTargets(ctx, i.cacheClient, modules)
	if _, seekErr := s.seeker.Seek(0, io.SeekStart); seekErr != nil {
		return seekErr
	}
	return err
}

// statTargets returns the node's state for each target. It ignores errors: a target without an
// entry is uploaded, and the node then reports whether it already had the file.
func statTargets(ctx context.Context, node ringmodv1.CacheServiceClient, targets []string) map[string]*ringmodv1.Holding {
	holdings := map[string]*ringmodv1.Holding{}
	for batch := range slices.Chunk(targets, wire.MaxStatTargets) {
		resp, err := node.Stat(ctx, &ringmodv1.StatRequest{Targets: batch})
		if err != nil {
			break
		}
		for _, h := range resp.GetHoldings() {
			holdings[h.GetTarget()] = h
		}
	}
	return holdings
}

// sendModules sends the module files that the node needs. If the bundle is not seekable, it also
// sends the proofs.
func (i *importer) sendModules(s *source) error {
	from := s.file
	var vulns func(*tar.Header, io.Reader) error
	if s.seeker == nil {
		from, vulns = bufio.NewReaderSize(from, 1<<20), i.readVulnDB
	}
	return walkBundle(from, vulns, func(f file) error {
		if s.seeker != nil && f.Kind.Sumdb() {
			return nil
		}
		i.observe(s, f)
		sightings := i.ages.read(f.Target, f.header)
		i.report.expect(f.Target, f.size)
		// Omit the content of a cached file, unless the node has yet to archive it or has not verified its hash.
		if h := s.holdings[f.String()]; h.GetCopy() != nil && !h.GetUnarchived() && (h.GetCopy().GetVerified() || h.GetCopy().GetH1() == "") {
			i.ages.sightings = append(i.ages.sightings, withHash(sightings, h.GetCopy().GetH1())...)
			return i.stream.Send(&ringmodv1.ImportRequest{Target: f.String(), Present: true, Made: true, Last: true})
		}
		if !i.public[f.Path] {
			if err := i.guard(f.Path); err != nil {
				i.report.done(f.Target, false, 0, err)
				return nil
			}
		}
		return i.ages.send(f, sightings, func(f file) error { return sendFile(i.stream, f) })
	})
}

func (i *importer) observe(s *source, f file) {
	i.unverified.observe(s.name, f)
	if f.Kind == target.SumdbLookup {
		i.public[f.Path] = true
	}
}

func sendFile(stream grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse], f file) error {
	err := sendChunks(&ringmodv1.ImportRequest{Target: f.String(), TreeHead: decodeHead(f.header)}, f.size, f.content, stream.Send)
	if errors.Is(err, errFileTruncated) {
		return errBundleTruncated
	}
	return err
}

var errFileTruncated = errors.New("the file was truncated while being read")

// sendChunks sends size bytes from r. The first message is req, which is sent even if size is 0.
func sendChunks(req *ringmodv1.ImportRequest, size int64, r io.Reader, send func(*ringmodv1.ImportRequest) error) error {
	name, buf := req.GetTarget(), make([]byte, min(wire.ChunkSize, size))
	for left := size; ; {
		n, err := io.ReadFull(r, buf[:min(int64(len(buf)), left)])
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return errFileTruncated
		}
		if err != nil {
			return fmt.Errorf("reading %s: %w", name, err)
		}
		left -= int64(n)
		req.Data, req.Last = buf[:n], left == 0
		if err := send(req); err != nil || left == 0 {
			return err
		}
		req = &ringmodv1.ImportRequest{}
	}
}

func (i *importer) receive() error {
	return work.Receive(i.stream.Recv, func(resp *ringmodv1.ImportResponse) error {
		t, err := target.Parse(resp.GetTarget())
		if err != nil {
			return fmt.Errorf("unexpected response for %q from the node", resp.GetTarget())
		}
		var fileErr error
		if resp.GetError() != nil {
			i.ages.refused[t.Module()] = i.ages.refused[t.Module()] || t.Kind == target.Zip
			fileErr = importError(resp.GetError())
		}
		if i.unverified.add(t, resp.GetError()) {
			fileErr = &deferredError{fileErr}
		}
		i.report.done(t, resp.GetHeld(), 0, fileErr)
		return nil
	})
}

// errPurged marks a file that an import leaves out without failing. Saved modules often predate a purge.
var errPurged = errors.New("skipped because of the purge")

// importError converts the node's reason for not storing a file.
func importError(detail *ringmodv1.ErrorDetail) error {
	if detail.GetReason() == ringmodv1.Reason_REASON_PURGED {
		return fmt.Errorf("%s; %w", admincmd.FormatError(detail), errPurged)
	}
	return errors.New(admincmd.FormatError(detail))
}

// ImportAll imports the bundles among names with [Import], then each directory and bucket.
func ImportAll(ctx context.Context, c *admincmd.Client, names []string, stdin io.Reader) error {
	var bundles []string
	var trees []tree
	var errs []error
	for _, name := range names {
		scheme, _, isURL := strings.Cut(name, "://")
		switch info, err := os.Stat(name); {
		case name == "":
			return settings.Usagef("empty argument; check for an unset shell variable")
		case isURL && !slices.Contains([]string{"s3", "azblob", "gs"}, scheme):
			return settings.Usagef("cannot import from a URL with the scheme %q; specify a path or an s3://, azblob:// or gs:// URL, or use 'ringmod warm' to fetch from the nodes' --upstream", scheme)
		case isURL:
			bucket, err := archive.Open(archive.Config{URL: name})
			if err != nil {
				return settings.Usagef("cannot import from the %s:// URL: %w", scheme, err) // omits the URL, which may contain a secret
			}
			trees = append(trees, tree{Source: modfolder.OpenBucket(ctx, bucket), name: name})
		case err == nil && info.IsDir():
			dir, err := modfolder.Open(ctx, name)
			if err != nil {
				errs = append(errs, settings.Usagef("%w", err))
				continue
			}
			defer func() { _ = dir.Close() }()
			_, err = os.Stat(filepath.Join(dir.Name, "sumdb"))
			trees = append(trees, tree{dir, dir.Name, err == nil})
		default:
			bundles = append(bundles, name)
		}
	}
	if len(bundles) > 0 {
		errs = append(errs, Import(ctx, c, bundles, stdin))
	}
	for _, dir := range trees {
		if ctx.Err() != nil {
			break
		}
		if len(names) > 1 && !c.JSON {
			fmt.Fprintf(c.Out, "%s:\n", admincmd.Sanitize(dir.name))
		}
		errs = append(errs, importTree(ctx, c, dir, trees))
	}
	return errors.Join(errs...)
}
