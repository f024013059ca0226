package archiver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/sumdb"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// Database identifies the checksum database that covers a module, or none if it is zero.
type Database struct{ Name, Key string }

// archiveProofs archives every checksum database file that the go command needs to verify t. It
// finds them by running the go command's sumdb client twice: with no prior state, and from the
// archive's newest tree head. Clients can then verify archived versions in any order.
func (k *Keeper) archiveProofs(ctx context.Context, t target.Target) error {
	db, m := k.database(t.Path), t.Module()
	if db.Name == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	r := &proofOps{ctx: ctx, keeper: k, db: db}
	if err := r.save("supported", nil); err != nil { //nolint:contextcheck // r carries ctx
		return err
	}
	for _, r.fromArchivedHead = range []bool{false, true} {
		_, err := sumdb.NewClient(r).Lookup(m.Path, m.Version)
		if failed := r.failed.Load(); failed != nil {
			return *failed
		}
		if err != nil { // the node has verified m, so archive it without a proof; clients can query the checksum database
			k.log.DebugContext(ctx, "version archived without its proof", "key", m.String(), "err", err)
			return nil
		}
	}
	return nil
}

// proofOps is a sumdb.ClientOps that archives every file that the client reads.
type proofOps struct {
	ctx              context.Context //nolint:containedctx // sumdb.ClientOps methods take no context
	keeper           *Keeper
	db               Database
	fromArchivedHead bool                  // start from the archive's tree head instead of an empty tree
	failed           atomic.Pointer[error] // the last archive error, if any
}

func (r *proofOps) name(file string) string {
	return "sumdb/" + r.db.Name + "/" + strings.TrimPrefix(file, "/")
}

func (r *proofOps) save(file string, data []byte) error {
	name := r.name(file)
	if r.keeper.proofs.Contains(name) {
		return nil
	}
	ctx, cancel := withTransferTimeout(r.ctx, int64(len(data)))
	defer cancel()
	if _, err := r.keeper.store.Create(ctx, name, archive.Bytes(data)); err != nil {
		r.failed.Store(&err)
		return err
	}
	r.keeper.proofs.Add(name, struct{}{})
	return nil
}

func (r *proofOps) ReadRemote(path string) ([]byte, error) {
	t, err := target.Parse(r.name(path))
	if err != nil {
		return nil, err
	}
	obj, err := r.keeper.node.Get().Get(r.ctx, cacheapi.Request{Target: t, Whole: true})
	data, err := cacheapi.ReadAtMost(obj, err, maxText)
	if err != nil {
		return nil, err
	}
	return data, r.save(path, data)
}

func (r *proofOps) ReadConfig(file string) ([]byte, error) {
	switch {
	case file == "key":
		return []byte(r.db.Key), nil
	case !r.fromArchivedHead:
		return nil, nil
	}
	ctx, cancel := withTransferTimeout(r.ctx, 0)
	defer cancel()
	head, err := archive.Read(ctx, r.keeper.store, r.name("latest"), maxText)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		r.failed.Store(&err)
	}
	return head, err
}

func (r *proofOps) WriteConfig(_ string, old, head []byte) error {
	if !r.fromArchivedHead {
		return nil
	}
	ctx, cancel := withTransferTimeout(r.ctx, 0)
	defer cancel()
	conflict := false
	err := r.keeper.store.Update(ctx, r.name("latest"), func(current []byte) []byte {
		if conflict = !bytes.Equal(current, old) && !bytes.Equal(current, head); conflict {
			return current
		}
		return head
	})
	if err != nil {
		r.failed.Store(&err)
		return err
	}
	if conflict {
		return sumdb.ErrWriteConflict
	}
	return nil
}

// ReadCache always misses, so that every file passes through ReadRemote and is archived.
func (r *proofOps) ReadCache(string) ([]byte, error) { return nil, fs.ErrNotExist }

func (r *proofOps) WriteCache(string, []byte) {}

func (r *proofOps) Log(msg string) { r.keeper.log.DebugContext(r.ctx, "reading proofs", "text", msg) }

func (r *proofOps) SecurityError(msg string) {
	r.keeper.log.ErrorContext(r.ctx, "archived proof conflicts with the checksum database: inspect the archive, unless 'ringmod status' reports the database", "err", fmt.Errorf("%s", msg))
}
