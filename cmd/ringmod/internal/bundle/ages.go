package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Age evidence is stored in PAX comments, which tar and older releases ignore. Each comment is
// agesPrefix + base64(gzip(AgeEvidence)). A zip's header has only the sighting of that zip. A sighting
// is also a content record, so any other would make the importing cluster accept other content.
// The first header after the proofs also has the sizes
// of the checksum database's tree, with the times at which they were observed.
const (
	agesRecord = "comment"
	agesPrefix = "ringmod-ages-v1 "
)

const (
	maxSightings = 1000    // maximum versions or sightings (first-seen times) per request; see age.proto
	maxEvidence  = 3 << 20 // maximum decoded size of the age evidence in a tar header, which must fit in one request
	agesTimeout  = time.Minute
)

var errAgesCorrupt = errors.New("the bundle's version ages are corrupt; copy it again and retry")

func encodeAges(e *ringmodv1.AgeEvidence) (string, error) {
	data, err := proto.Marshal(e)
	if err != nil {
		return "", err
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return agesPrefix + base64.StdEncoding.EncodeToString(packed.Bytes()), err
}

// decodeAges reverses encodeAges. It returns nil, nil for a comment without agesPrefix.
func decodeAges(comment string) (*ringmodv1.AgeEvidence, error) {
	text, ok := strings.CutPrefix(comment, agesPrefix)
	if !ok {
		return nil, nil // most tar headers carry no version ages
	}
	r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
	if err != nil {
		return nil, errAgesCorrupt
	}
	data, err := io.ReadAll(io.LimitReader(r, maxEvidence+1))
	e := new(ringmodv1.AgeEvidence)
	if err != nil || len(data) > maxEvidence || proto.Unmarshal(data, e) != nil {
		return nil, errAgesCorrupt
	}
	return e, nil
}

// exportedAges is the age evidence that an export stores in the tar headers.
type exportedAges struct {
	trees     []*ringmodv1.TreeObservation
	sightings map[module.Version][]*ringmodv1.Sighting
}

// ages fetches the age evidence for the zips among targets. A failure is only a warning, because
// missing evidence makes versions count as younger, never as older.
func (x *Exporter) ages(ctx context.Context, targets []target.Target) exportedAges {
	var versions []string
	for _, t := range targets {
		if t.Kind == target.Zip {
			versions = append(versions, t.Module().String())
		}
	}
	var requests []*ringmodv1.ExportAgesRequest
	for batch := range slices.Chunk(versions, maxSightings) {
		requests = append(requests, &ringmodv1.ExportAgesRequest{Versions: batch})
	}
	if len(targets) > 0 && !x.spec.Off() {
		requests = append(requests, &ringmodv1.ExportAgesRequest{Trees: true})
	}
	all := exportedAges{sightings: map[module.Version][]*ringmodv1.Sighting{}}
	for _, req := range requests {
		resp, err := fanout.Any(ctx, x.nodesUp(), fanout.Call[*ringmodv1.ExportAgesResponse]{
			Conns: x.peers, Timeout: agesTimeout,
			Remote: fanout.Unary(ringmodv1.NewAgeServiceClient, ringmodv1.AgeServiceClient.ExportAges, req),
		})
		if err != nil {
			if ctx.Err() == nil {
				fmt.Fprintf(x.ErrOut, "ringmod: version ages are missing from the bundle, so min-age rules may count from its import: %s\n", admincmd.Sanitize(status.Convert(err).Message()))
			}
			break
		}
		all.add(resp.GetEvidence(), x.spec.Key)
	}
	return all
}

func (a *exportedAges) add(e *ringmodv1.AgeEvidence, key string) {
	for _, s := range e.GetSightings() {
		m := module.Version{Path: s.GetModule(), Version: s.GetVersion()}
		a.sightings[m] = append(a.sightings[m], s)
	}
	for _, tree := range e.GetTrees() {
		if tree.GetKey() == key {
			a.trees = append(a.trees, tree)
		}
	}
}

// take returns the age evidence for t's tar header, or nil. h1 is the hash of the packed file.
// Only the first call includes a.trees.
func (a *exportedAges) take(t target.Target, h1 string) *ringmodv1.AgeEvidence {
	e := &ringmodv1.AgeEvidence{Trees: a.trees}
	a.trees = nil
	if t.Kind == target.Zip {
		e.Sightings = withHash(a.sightings[t.Module()], h1)
	}
	if len(e.GetTrees())+len(e.GetSightings()) == 0 {
		return nil
	}
	return e
}

func withHash(all []*ringmodv1.Sighting, h1 string) []*ringmodv1.Sighting {
	return sliceutil.Filter(all, func(s *ringmodv1.Sighting) bool { return s.GetH1() == h1 })
}

type importedAges struct {
	trees     [][]*ringmodv1.TreeObservation // one slice per bundle
	sightings []*ringmodv1.Sighting
	refused   map[module.Version]bool // whether the node has refused the zip; written by importer.receive
	err       error
}

// read collects the tree observations in h, and returns its sightings of t. It saves any error in a.err,
// so that the import continues.
func (a *importedAges) read(t target.Target, h *tar.Header) []*ringmodv1.Sighting {
	e, err := decodeAges(h.PAXRecords[agesRecord])
	if err != nil {
		a.err = err
	}
	if trees := e.GetTrees(); len(trees) > 0 {
		a.trees = append(a.trees, trees)
	}
	return sliceutil.Filter(e.GetSightings(), func(s *ringmodv1.Sighting) bool {
		return t.Kind == target.Zip && t.Module() == (module.Version{Path: s.GetModule(), Version: s.GetVersion()})
	})
}

// send passes f to the callback, and then keeps the one of its sightings that is about the packed content.
func (a *importedAges) send(f file, sightings []*ringmodv1.Sighting, send func(file) error) error {
	if len(sightings) > 1 { // 0.5.0 also exported those of purged contents
		zip, size, err := sysfile.CopyToTemp(f.content)
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return errBundleTruncated
		}
		if err != nil {
			return fmt.Errorf("reading %s: %w", f.Target, err)
		}
		defer func() { _ = zip.Close() }()
		h1, _ := dirhash.HashZip(zip.Name(), dirhash.Hash1) // the node reports an invalid zip
		sightings = withHash(sightings, h1)
		f.content = io.NewSectionReader(zip, 0, size)
	}
	if err := send(f); err != nil {
		return err
	}
	a.sightings = append(a.sightings, sightings...)
	return nil
}

// upload sends the age evidence to a node. If the node rejects it because its clock is behind,
// upload only warns: the modules are usable without it.
func (a *importedAges) upload(ctx context.Context, conn *admincmd.Conn, warnings io.Writer) error {
	parts := sliceutil.Map(a.trees, func(trees []*ringmodv1.TreeObservation) *ringmodv1.AgeEvidence {
		return &ringmodv1.AgeEvidence{Trees: trees}
	})
	a.sightings = slices.DeleteFunc(a.sightings, func(s *ringmodv1.Sighting) bool { // the cluster accepts a content that it has sighted
		return a.refused[module.Version{Path: s.GetModule(), Version: s.GetVersion()}]
	})
	for batch := range slices.Chunk(a.sightings, maxSightings) {
		parts = append(parts, &ringmodv1.AgeEvidence{Sightings: batch})
	}
	for _, part := range parts {
		call, cancel := context.WithTimeout(ctx, agesTimeout)
		_, err := ringmodv1.NewAgeServiceClient(conn).ImportAges(call, &ringmodv1.ImportAgesRequest{Evidence: part})
		cancel()
		if status.Code(err) == codes.InvalidArgument {
			fmt.Fprintf(warnings, "ringmod: some version ages were not imported: %s\n", admincmd.Sanitize(status.Convert(err).Message()))
		} else if err != nil {
			return fmt.Errorf("cannot import version ages: %w", conn.Explain(err))
		}
	}
	return a.err
}
