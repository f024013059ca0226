package fill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

const inspectTimeout = 10 * time.Second

// Inspector validates files that the store finds without an index entry, because the index was lost
// or the files were copied there manually.
type Inspector struct {
	verifier      *verify.Verifier
	lookupTimeout time.Duration
	public        atomic.Pointer[coverage]
}

// coverage holds a non-nil checksum database and the patterns of private modules exempt from it.
type coverage struct {
	db      *sumdb.DB
	private string
}

// NewInspector returns an Inspector that checks only the format of files until Use is called.
func NewInspector(v *verify.Verifier) *Inspector {
	return &Inspector{verifier: v, lookupTimeout: inspectTimeout}
}

// Use makes the Inspector also verify the files of public modules against the first of dbs.
func (i *Inspector) Use(dbs []*sumdb.DB, private string) {
	if len(dbs) > 0 {
		i.public.Store(&coverage{dbs[0], private})
	}
}

// Inspect validates f as the named object and returns its hash and verification status, or an error
// if f must not be served. An unavailable checksum database is not an error, because f may be the
// last copy, and zips contain their own checksums.
func (i *Inspector) Inspect(name string, f *os.File) (store.Proof, error) {
	t, err := target.Parse(name)
	if err != nil {
		return store.Proof{}, err
	}
	// No timeout here, because any error would reject the file even if it is valid.
	h1, err := i.checkFormat(context.Background(), t, f)
	if err != nil || h1 == "" {
		return store.Proof{}, err
	}
	public := i.public.Load()
	if public == nil || privacy.Patterns(public.private).Match(t.Path) {
		return store.Proof{H1: h1}, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), i.lookupTimeout)
	defer cancel()
	err = public.db.Check(ctx, t.Module(), t.Kind, h1, cacheapi.Options{})
	if cacheapi.ReasonOf(err) == cacheapi.Mismatch {
		return store.Proof{}, err
	}
	return store.Proof{H1: h1, Verified: err == nil}, nil
}

func (i *Inspector) checkFormat(ctx context.Context, t target.Target, f *os.File) (h1 string, err error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if t.Kind == target.Zip {
		return i.verifier.Zip(ctx, t.Module(), f, info.Size(), cacheapi.Options{})
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return "", err
	}
	switch t.Kind {
	case target.Mod:
		return verify.Mod(t, data)
	case target.Info:
		return "", verify.Info(t, data)
	default:
		return "", checkSumdbFile(t, data)
	}
}

func checkSumdbFile(t target.Target, data []byte) (err error) {
	switch t.Kind {
	case target.SumdbSupported:
		if len(data) > 0 {
			err = errors.New("file is not empty")
		}
		return err
	case target.SumdbLookup:
		_, _, _, err := tlog.ParseRecord(data)
		return err
	case target.SumdbTile:
		tile, err := tlog.ParseTilePath(t.Rest)
		if err == nil && tile.L >= 0 && len(data) != tile.W*tlog.HashSize {
			err = fmt.Errorf("tile has %d bytes, expected %d hashes", len(data), tile.W)
		}
		return err
	default:
		return fmt.Errorf("objects of kind %s are not stored as files", t.Kind)
	}
}
