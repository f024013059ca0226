package bundle

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Exporter writes modules to a bundle.
type Exporter struct {
	Warmer

	Output      string   // path of the bundle to write
	Since       []string // earlier bundles whose files are omitted
	Link        []int64  // sizes of further checksum database trees to link the proofs to
	WithPrivate bool
	WithVulnDB  bool
}

// Export writes a bundle of the modules that args select; see [Warmer.Warm]. The output file is
// replaced atomically, and only if the bundle is complete.
func (x *Exporter) Export(ctx context.Context, args []string, stdin io.Reader) error {
	if err := x.checkFlags(); err != nil {
		return err
	}
	todo, names, err := x.parseArgs(args, stdin)
	if err != nil {
		return err
	}
	for _, name := range todo.Literal {
		todo.Notef("%s is a list, so requirements and toolchains are not added: to include them, specify a go.mod, a go.work or PROGRAM@VERSION", name)
	}
	earlier, earlierHeads, err := readEarlier(x.Since)
	if err != nil {
		return err
	}
	nodes, stop, err := x.join(ctx)
	if err != nil {
		return err
	}
	defer stop()
	if len(x.Link) > 0 && x.spec.Off() {
		return settings.Usagef("--link requires a checksum database; set --sumdb")
	}
	report := newReporter(x.Client, "packed")
	targets, err := x.targets(ctx, nodes, todo, names, report)
	if err != nil {
		return err
	}
	if report.total == 0 && !x.WithVulnDB && len(x.Link) == 0 {
		return errors.New("nothing to export: no module versions specified")
	}
	var private privacy.Patterns
	if !x.WithPrivate && report.total > 0 {
		if private, err = x.privatePatterns(ctx); err != nil {
			return err
		}
	}
	skip := earlier.unchanged(ctx, nodes, targets, x.Parallel)
	var vulns *vulndb.Snapshot
	if x.WithVulnDB {
		if vulns, err = downloadVulnDB(ctx, x.Client); err != nil {
			return err
		}
	}
	err = sysfile.FillAtomic(x.Output, fileMode(x.WithPrivate), func(to io.Writer) error {
		b := &bundler{tar: tar.NewWriter(to), skip: skip, withPrivate: x.WithPrivate, private: private}
		modules := x.needingProofs(todo.Modules(), targets, b, report)
		if err := x.packProofs(ctx, nodes, b, modules, earlierHeads, report); err != nil {
			return err
		}
		if err := x.packFiles(ctx, nodes, b, targets, report); err != nil {
			return err
		}
		if vulns != nil {
			if err := b.vulnDB(vulns); err != nil {
				return err
			}
		}
		if err := report.finish(); err != nil {
			return fmt.Errorf("%w, so no bundle was written", err)
		}
		return b.tar.Close()
	})
	if _, isPathError := errors.AsType[*fs.PathError](err); isPathError {
		return fmt.Errorf("--output: %w", err)
	}
	if err == nil && vulns != nil {
		report.vulnDB(report.verb, len(vulns.Bytes()), vulns.Info(time.Now()))
	}
	return err
}

// maxLink keeps tree arithmetic far from overflow.
const maxLink = 1 << 48

func (x *Exporter) checkFlags() error {
	if x.Output == "" {
		return settings.Usagef("--output is required: specify the bundle file to write")
	}
	for _, size := range x.Link {
		if size < 1 || size > maxLink {
			return settings.Usagef("--link %d is not a tree size; use the command that 'ringmod import' printed", size)
		}
	}
	return nil
}

// packProofs writes the proofs of the modules. since has the tree heads of the earlier bundles.
func (x *Exporter) packProofs(ctx context.Context, nodes objectGetter, b *bundler, modules []module.Version, since [][]byte, report *reporter) error {
	proofs := &proofSet{files: map[string][]byte{}}
	if err := x.fetchProofs(ctx, &sumdbReader{nodes: nodes, spec: x.spec, onRead: proofs.add, has: b.has}, modules, report); err != nil {
		return err
	}
	if err := x.link(ctx, nodes, proofs, since); err != nil {
		return err
	}
	if len(x.Link) > 0 { // the summary would otherwise describe an empty bundle
		report.proofs = len(proofs.files)
	}
	return proofs.writeTo(b)
}

func (x *Exporter) packFiles(ctx context.Context, nodes objectGetter, b *bundler, targets []target.Target, report *reporter) error {
	// Prefetch concurrently. The loop below writes sequentially and reports the errors.
	missing := slices.DeleteFunc(slices.Clone(targets), b.has)
	work.Each(ctx, x.Parallel, missing, func(t target.Target) { _, _ = warm(ctx, nodes, t) })
	b.ages = x.ages(ctx, missing)
	for _, t := range targets {
		size, err := b.addFile(ctx, nodes, t)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if b.err != nil {
			return b.err
		}
		report.done(t, b.has(t), size, err)
	}
	return nil
}

type bundler struct {
	skip        map[string]bool // the targets in the earlier bundles
	withPrivate bool            // whether private modules may be included
	private     privacy.Patterns
	ages        exportedAges

	tar *tar.Writer
	err error // write error that makes the bundle unusable
}

func (b *bundler) has(t target.Target) bool { return b.skip[t.String()] }

// addProof writes a checksum database file. head is empty or a result of encodeHead.
func (b *bundler) addProof(name string, data []byte, head string) error {
	h := b.newHeader(name, int64(len(data)), time.Time{})
	if head != "" {
		h.PAXRecords[headRecord] = head
	}
	if err := b.tar.WriteHeader(h); err != nil {
		return err
	}
	_, err := b.tar.Write(data)
	return err
}

// fileMode returns the mode of a bundle and of the files that tar extracts from it.
func fileMode(withPrivate bool) fs.FileMode {
	if withPrivate {
		return 0o600
	}
	return 0o644
}

func (b *bundler) newHeader(name string, size int64, modified time.Time) *tar.Header {
	return &tar.Header{
		Typeflag: tar.TypeReg, Name: name, Size: size, Mode: int64(fileMode(b.withPrivate)), ModTime: modified,
		Format: tar.FormatPAX, PAXRecords: map[string]string{},
	}
}

func (b *bundler) writeHeader(name string, size int64, modified time.Time, ages *ringmodv1.AgeEvidence) error {
	h := b.newHeader(name, size, modified)
	if ages != nil {
		var err error
		if h.PAXRecords[agesRecord], err = encodeAges(ages); err != nil {
			return err
		}
	}
	return b.tar.WriteHeader(h)
}

// sinceRecord is the PAX record with the slash-separated base names of the --since bundles. Releases up
// to 0.5.0 wrote it, because they omitted the proofs that those bundles had.
const sinceRecord = "RINGMOD.since"

var errPrivate = errors.New("the module is private, and anyone who has the bundle could read it; use --with-private to include it")

// addFile writes t unless it is in b.skip, and returns its size. A fatal error also sets b.err.
func (b *bundler) addFile(ctx context.Context, nodes objectGetter, t target.Target) (int64, error) {
	if b.skip[t.String()] {
		return 0, nil
	}
	obj, err := nodes.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill, Whole: true})
	if err != nil {
		return 0, err
	}
	defer obj.Body.Close()
	if (obj.Private || b.private.Match(t.Path)) && !b.withPrivate {
		return 0, errPrivate
	}
	if err := b.writeHeader(t.String(), obj.Size, obj.ModTime.Truncate(time.Second), b.ages.take(t, obj.H1)); err != nil {
		b.err = err
		return 0, err
	}
	// The header is already written, so a short copy corrupts the bundle.
	size, err := io.Copy(b.tar, obj.Body)
	if err == nil && size != obj.Size {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		b.err = fmt.Errorf("%s: %w", t, err)
	}
	return size, err
}

var errBundleTruncated = errors.New("the bundle is truncated; copy it again and retry")

func notBundleError(reason string) error {
	return fmt.Errorf("not a 'ringmod export' bundle: %s; to import another kind of archive, unpack it and specify the directory", reason)
}

// file is a module file or checksum database file in a bundle.
type file struct {
	target.Target

	header  *tar.Header
	size    int64
	content io.Reader
	head    []byte   // the newest tree head in the header or lookup, if any; not verified
	since   []string // names of the --since bundles; set only on the first file
}

// trailerSize is the number of zero bytes that end a tar archive. A bundle without files has nothing else.
const trailerSize = 1024

// startTar returns a reader of the archive in r, or nil if r has only a trailer.
func startTar(r io.Reader) (*tar.Reader, error) {
	start, err := io.ReadAll(io.LimitReader(r, trailerSize+1))
	if err != nil || bytes.Equal(start, make([]byte, trailerSize)) {
		return nil, err
	}
	if s, ok := r.(io.Seeker); ok { // a tar.Reader skips files by seeking, if it can
		if _, err := s.Seek(-int64(len(start)), io.SeekCurrent); err == nil {
			return tar.NewReader(r), nil
		}
	}
	return tar.NewReader(io.MultiReader(bytes.NewReader(start), r)), nil
}

// walkBundle calls the function do for each file in a bundle. It passes the vulnerability database
// to vulns instead, or skips it if vulns is nil.
func walkBundle(r io.Reader, vulns func(*tar.Header, io.Reader) error, do func(file) error) error {
	archive, err := startTar(r)
	if archive == nil {
		return err
	}
	for n := 0; ; n++ {
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && n == 0:
			return errors.New("the bundle is empty")
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF) && n > 0:
			return errBundleTruncated
		case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, tar.ErrHeader):
			return notBundleError("not a tar archive")
		case err != nil:
			return err
		}
		if h.Name == vulnDBEntry {
			if vulns != nil {
				if err := vulns(h, archive); err != nil {
					return err
				}
			}
			continue
		}
		t, err := target.Parse(h.Name)
		if err != nil || !t.Kind.Immutable() || h.Typeflag != tar.TypeReg {
			return notBundleError(fmt.Sprintf("unexpected entry %q", h.Name))
		}
		f := file{Target: t, header: h, size: h.Size, content: archive}
		if names := h.PAXRecords[sinceRecord]; names != "" {
			f.since = strings.Split(names, "/")
		}
		if err := f.readHead(); err != nil {
			return err
		}
		if err := do(f); err != nil {
			return err
		}
	}
}
