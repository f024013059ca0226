package bundle

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Import stores the files of bundles in a cluster; "-" is stdin. The proofs of all of them come first,
// so that their order does not matter, and what the node holds is not sent again. A pipe cannot be
// read twice: it is sent as it comes, behind the proofs of the others.
func Import(ctx context.Context, c *operate.Client, names []string, stdin io.Reader) error {
	i := &importer{view: newView(c, "stored"), lack: newLack(names, "")}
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
	i.holder = ringmodv1.NewCacheServiceClient(conn)
	if i.stream, err = ringmodv1.NewAdminServiceClient(conn).Import(ctx); err != nil {
		return conn.Explain(err)
	}
	sent := make(chan error, 1)
	go func() { sent <- i.send(ctx) }()
	if err := i.receive(); err != nil {
		cancel()
		if local := <-sent; local != nil && !errors.Is(local, io.EOF) && !errors.Is(local, context.Canceled) {
			return local
		}
		return i.view.broken(conn, err)
	}
	err = <-sent
	if err != nil && i.view.total+i.view.proofs == 0 && i.vulns == nil {
		return err
	}
	err = errors.Join(err, i.view.end(), i.ages.upload(ctx, conn, c.ErrOut), i.uploadVulnDB(ctx, conn))
	if !c.JSON {
		i.lack.explain(c.Out)
	}
	return err
}

// importer is one Import.
type importer struct {
	view    *view
	lack    *lack
	bundles []*source
	vulns   *vulndb.Snapshot // nil if no bundle has one
	ages    importedAges
	holder  ringmodv1.CacheServiceClient
	stream  grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
}

// source is a bundle that is imported.
type source struct {
	name  string
	file  io.Reader
	again io.Seeker // nil: it can be read once
	close func() error
	held  map[string]*ringmodv1.Holding // by target, what the node has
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
			s.again = f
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

// send sends the proofs of all bundles, then the modules. io.EOF says that the node has ended the
// call. After trouble with a bundle what was before it there is still stored.
func (i *importer) send(ctx context.Context) error {
	var trouble []error
	var once, twice []*source
	for _, s := range i.bundles {
		if s.again == nil {
			once = append(once, s)
			continue
		}
		err := i.prove(ctx, s)
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			return err
		}
		if err != nil {
			trouble = append(trouble, fmt.Errorf("%s: %w", s.name, err))
		}
		twice = append(twice, s)
	}
	for _, s := range slices.Concat(once, twice) {
		err := i.modules(s)
		if errors.Is(err, io.EOF) {
			return err
		}
		if err != nil && s.again == nil { // else it has been told
			trouble = append(trouble, fmt.Errorf("%s: %w", s.name, err))
		}
	}
	return errors.Join(append(trouble, i.stream.CloseSend())...)
}

// prove sends the files of checksum databases, and finds out which of the others the node has.
func (i *importer) prove(ctx context.Context, s *source) error {
	var modules []string
	err := eachOf(s.file, i.readVulnDB, func(f file) error {
		i.lack.note(f)
		if f.Kind.Sumdb() {
			i.view.expect(f.Target, f.size)
			return sendFile(i.stream, f)
		}
		modules = append(modules, f.String())
		return nil
	})
	if errors.Is(err, io.EOF) {
		return err
	}
	s.held = heldOf(ctx, i.holder, modules)
	if _, failed := s.again.Seek(0, io.SeekStart); failed != nil {
		return failed
	}
	return err
}

const maxStat = 256 // targets of a request (cache.proto)

// heldOf returns by target what a node holds of them. Those that it does not tell of are sent, and then it
// says that it has them.
func heldOf(ctx context.Context, node ringmodv1.CacheServiceClient, targets []string) map[string]*ringmodv1.Holding {
	held := map[string]*ringmodv1.Holding{}
	for some := range slices.Chunk(targets, maxStat) {
		told, err := node.Stat(ctx, &ringmodv1.StatRequest{Targets: some})
		if err != nil {
			break
		}
		for _, h := range told.GetHoldings() {
			held[h.GetTarget()] = h
		}
	}
	return held
}

// modules sends what prove has not.
func (i *importer) modules(s *source) error {
	from := s.file
	var vulns func(*tar.Header, io.Reader) error
	if s.again == nil {
		from, vulns = bufio.NewReaderSize(from, 1<<20), i.readVulnDB
	}
	return eachOf(from, vulns, func(f file) error {
		if s.again != nil && f.Kind.Sumdb() {
			return nil
		}
		i.lack.note(f)
		i.ages.read(f.Target, f.header)
		i.view.expect(f.Target, f.size)
		// The node archives an unarchived file that is sent again, and compares an unverified one.
		if h := s.held[f.String()]; h.GetCopy() != nil && !h.GetUnarchived() && (h.GetCopy().GetVerified() || h.GetCopy().GetH1() == "") {
			i.view.done(f.Target, true, 0, nil)
			return nil
		}
		return sendFile(i.stream, f)
	})
}

// sendFile sends a file of a bundle.
func sendFile(stream grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse], f file) error {
	err := sendChunks(&ringmodv1.ImportRequest{Target: f.String()}, f.size, f.content, stream.Send)
	if errors.Is(err, errShort) {
		return errCutShort
	}
	return err
}

var errShort = errors.New("the file was truncated while being read")

// sendChunks sends size bytes, which begin with req. Of an empty file it sends that it has ended.
func sendChunks(req *ringmodv1.ImportRequest, size int64, from io.Reader, send func(*ringmodv1.ImportRequest) error) error {
	name, buf := req.GetTarget(), make([]byte, min(wire.ChunkSize, size))
	for left := size; ; {
		n, err := io.ReadFull(from, buf[:min(int64(len(buf)), left)])
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return errShort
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
	for {
		resp, err := i.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		t, err := target.Parse(resp.GetTarget())
		if err != nil {
			return fmt.Errorf("unexpected response for %q from the node", resp.GetTarget())
		}
		var failed error
		if resp.GetError() != nil {
			failed = errors.New(operate.Failure(resp.GetError()))
		}
		if i.lack.proof(t, resp.GetError()) {
			failed = &unproven{failed}
		}
		i.view.done(t, resp.GetHeld(), 0, failed)
	}
}

// ImportAll is Import for the bundles among names, and ImportFolder for each folder, which come after
// them.
func ImportAll(ctx context.Context, c *operate.Client, names []string, stdin io.Reader) error {
	var bundles []string
	var folders []string
	for _, name := range names {
		switch {
		case name == "":
			return settings.Usagef("empty argument; check for an unset shell variable")
		case strings.Contains(name, "://"):
			return settings.Usagef("%s is a URL, but import reads only files and directories; copy or mount the bucket, or use 'ringmod warm' to fetch from the nodes' --upstream", name)
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			folders = append(folders, name)
		} else {
			bundles = append(bundles, name)
		}
	}
	var trouble []error
	if len(bundles) > 0 {
		trouble = append(trouble, Import(ctx, c, bundles, stdin))
	}
	for _, name := range folders {
		if ctx.Err() == nil {
			if len(names) > 1 && !c.JSON {
				fmt.Fprintf(c.Out, "%s:\n", operate.Words(name))
			}
			trouble = append(trouble, ImportFolder(ctx, c, name))
		}
	}
	return errors.Join(trouble...)
}
