package main

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/catalog/licenses"
	recording "github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	loaders   = 128 // concurrent commits, which share index transactions
	loadBatch = 500 // versions per write of download records and licenses
)

// bulkLoad stores the first versions in a new data directory, with their download
// records, licenses and module index. The node derives the ages and the other tables when it starts.
func bulkLoad(ctx context.Context, dir string, to int) (err error) {
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir, Place: antientropy.Place}) //nolint:contextcheck // recovery at startup is not cancelable
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	// Sums completes the count of partitions, which otherwise serializes with each commit.
	if _, err := disk.Sums(ctx); err != nil {
		return err
	}
	downloads := recording.NewReplicator(recording.ReplicatorConfig{Store: recording.NewStore(disk.Tables()), Empty: true})
	for from := 0; from < to; from += loadBatch {
		results := make([]table.Change, min(loadBatch, to-from))
		err := eachPosition(ctx, loaders, 0, len(results), func(i int) (err error) {
			results[i], err = commitVersion(ctx, disk, nthVersion(from+i))
			return err
		})
		if err != nil {
			return err
		}
		req := &ringmodv1.RecordUsageRequest{}
		firsts, now := make([]store.First, len(results)), time.Now().UnixMicro()
		for i := range results {
			m := nthVersion(from + i).module()
			firsts[i] = store.First{Version: m.String(), Time: now + int64(i)}
			req.Downloads = append(req.Downloads, &ringmodv1.Download{
				Module: m.Path, Version: m.Version, Reader: &ringmodv1.Reader{LastDay: time.Now().UTC().Format(time.DateOnly)},
			})
		}
		_, err = downloads.RecordUsage(ctx, req)
		if err := errors.Join(err, disk.Tables().Apply(results...), disk.PutFirsts(firsts...)); err != nil {
			return err
		}
	}
	return nil
}

// commitVersion stores the files of v and returns the change that records its licenses.
func commitVersion(ctx context.Context, disk *store.Disk, v growthVersion) (table.Change, error) {
	var (
		entry store.Entry
		data  []byte
	)
	for _, kind := range fileKinds { // ends with the zip
		data = v.file(kind)
		h1, err := hashOf(kind, data)
		if err != nil {
			return table.Change{}, err
		}
		p, err := disk.Create(v.name(kind))
		if err != nil {
			return table.Change{}, err
		}
		_, _ = p.Write(data) // Commit returns the error
		if entry, err = p.Commit(store.Proof{H1: h1}); err != nil {
			return table.Change{}, err
		}
	}
	found, err := licensescan.Detect(ctx, bytes.NewReader(data), entry.Size, v.module(), nil) // there is no text to scan
	if err != nil {
		return table.Change{}, err
	}
	return licenses.Record(entry.SHA256, entry.Name, found)
}

// hashOf returns the go.sum hash of a file, or "" for an .info file.
func hashOf(kind string, data []byte) (string, error) {
	switch kind {
	case ".info":
		return "", nil
	case ".mod":
		return dirhash.Hash1([]string{"go.mod"}, func(string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil })
	}
	r, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return "", err
	}
	var names []string
	for _, f := range r.File {
		names = append(names, f.Name)
	}
	return dirhash.Hash1(names, func(name string) (io.ReadCloser, error) { return r.Open(name) })
}

// eachPosition calls visit concurrently for each number in [from, to), until a call fails.
func eachPosition(ctx context.Context, workers, from, to int, visit func(n int) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	for n := from; n < to && running.Err() == nil; n++ {
		group.Go(func() error { return visit(n) })
	}
	return errors.Join(group.Wait(), ctx.Err())
}
