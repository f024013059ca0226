package document

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
)

const archivedTimeout = 5 * time.Second

// Archived keeps the last list and @latest from each module's source. The archive's own lists name only
// archived versions, so a restored cluster could not otherwise tell the latest version while the source fails.
//
// Neither a file's name nor its content reveals the module, so purges need not delete it.
type Archived struct{ store archive.Store }

// ArchivedIn returns the documents in an archive, or nil if a is nil.
func ArchivedIn(a route.Archive) *Archived {
	if a == nil {
		return nil
	}
	return &Archived{store: a.Guarded()}
}

// archivedFile is the content of a file.
type archivedFile struct {
	Fetched time.Time
	Body    string
}

func archivedName(t target.Target) string {
	return fmt.Sprintf(".ringmod-lists/%x", sha256.Sum256([]byte(t.String())))
}

// Put stores the response to t, unless the archive has the same or a newer one.
func (a *Archived) Put(ctx context.Context, t target.Target, body []byte, fetched time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, archivedTimeout)
	defer cancel()
	if t.Kind == target.Latest { // drop the repository's URL
		var info struct {
			Version string
			Time    time.Time `json:",omitzero"`
		}
		err := json.Unmarshal(body, &info)
		if err == nil {
			body, err = json.Marshal(info)
		}
		if err != nil {
			return fmt.Errorf("encoding %s: %w", t, err)
		}
	}
	encoded, err := json.Marshal(archivedFile{fetched.UTC(), string(body)})
	if err != nil {
		return fmt.Errorf("encoding %s: %w", t, err)
	}
	return a.store.Update(ctx, archivedName(t), func(data []byte) []byte {
		var old archivedFile
		if json.Unmarshal(data, &old) == nil && (old.Body == string(body) || old.Fetched.After(fetched)) {
			return data
		}
		return encoded
	})
}

// Get returns the stored response to t, and when the source first gave it.
func (a *Archived) Get(ctx context.Context, t target.Target) (body []byte, fetched time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, archivedTimeout)
	defer cancel()
	data, err := archive.Read(ctx, a.store, archivedName(t), upstream.Limit(t.Kind))
	if err != nil {
		return nil, fetched, err
	}
	var doc archivedFile
	if json.Unmarshal(data, &doc) != nil || doc.Fetched.IsZero() || verify.Form(t, []byte(doc.Body)) != nil {
		return nil, fetched, writeonce.ErrDamaged
	}
	return []byte(doc.Body), doc.Fetched, nil
}
