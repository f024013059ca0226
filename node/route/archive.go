package route

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/writeonce"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Archive is the cluster's permanent store. A fill tries it just before upstream. *archiver.Keeper implements it.
type Archive interface {
	// Open returns an unverified immutable object, with its recorded hash in H1 if it has one.
	// fs.ErrNotExist confirms that the object is absent; any other error leaves that unknown. If
	// patient is set, Open waits and retries for longer.
	Open(ctx context.Context, t target.Target, patient bool) (*cacheapi.Object, error)
	// Refuse reports that the bytes from Open failed verification.
	Refuse(ctx context.Context, t target.Target, cause error)
	// Text returns a version list or @latest that was read from the archive at or after the given
	// time, or nil if there is none or the archive does not respond quickly.
	Text(ctx context.Context, t target.Target, since time.Time) []byte
	// ReadText is like Text, but reports errors as Open does.
	ReadText(ctx context.Context, t target.Target, since time.Time, patient bool) ([]byte, error)
	// Files returns the names of a module's archived files, listed at or after the given time.
	Files(ctx context.Context, path string, since time.Time, patient bool) ([]string, error)
	// Hash returns the hash that the archive requires for a go.mod or zip, or "" if there is none.
	Hash(ctx context.Context, t target.Target) (string, error)
	// Presence reports whether t is archived, according to the records (catalogs) that the nodes
	// keep. It does not contact the archive.
	Presence(ctx context.Context, t target.Target) ringmodv1.ArchivePresence
	// Annotate adds the archive status of t, as recorded on this node, to h.
	Annotate(t target.Target, h *ringmodv1.Holding)
	// Guarded returns the underlying store.
	Guarded() archive.Store
}

// ErrArchiveDown is the cause of a read that was skipped because the archive is known to be down.
var ErrArchiveDown = errors.New("the archive is unavailable")

// DamagedError means that an archived file is invalid, or is missing although its hash is recorded.
type DamagedError struct {
	Target target.Target
	H1     string // the recorded hash; empty if there is none
}

func (d *DamagedError) Error() string {
	return d.Target.Describe() + " is damaged or missing in the archive: restore " + d.Target.String() +
		" from a backup, publish or import the same content again, or purge the version"
}

// Unwrap returns writeonce.ErrDamaged.
func (d *DamagedError) Unwrap() error { return writeonce.ErrDamaged }

// ArchiveRead is a lookup of one file in the archive. Its outcome is found, absent or unknown.
type ArchiveRead struct {
	// Done is set if no other source should be tried: the file was found, or Err ends the fill.
	Done bool
	// Err is the read's error. It is nil if the file was found or is confirmed to be absent.
	Err error

	routes   *Routes
	target   target.Target
	read     func(ctx context.Context, patient bool) (done bool, err error)
	retried  bool
	presence *ringmodv1.ArchivePresence
}

func (r *Routes) startRead(ctx context.Context, t target.Target, read func(context.Context, bool) (bool, error)) *ArchiveRead {
	a := &ArchiveRead{routes: r, target: t, read: read}
	if r.Archive != nil {
		a.Done, a.Err = read(ctx, false)
	}
	return a
}

// ReadArchive makes one quick attempt to read t from the archive and pass it to the callback.
func (r *Routes) ReadArchive(ctx context.Context, t target.Target, use func(*Supply) error) *ArchiveRead {
	return r.startRead(ctx, t, func(ctx context.Context, patient bool) (bool, error) { return r.useArchived(ctx, t, patient, use) })
}

// Retry repeats a read whose outcome is unknown, once and with longer timeouts, and returns a.Done.
// It does nothing if the file is damaged, or is known to be absent from an archive that is down.
func (a *ArchiveRead) Retry(ctx context.Context, useCatalogs bool) bool {
	unknown := !a.Done && a.Err != nil
	if !unknown || a.retried || a.damage() != nil {
		return a.Done
	}
	if errors.Is(a.Err, ErrArchiveDown) && a.Absent(ctx, useCatalogs) {
		return a.Done
	}
	a.retried = true
	a.Done, a.Err = a.read(ctx, true)
	return a.Done
}

// Absent reports whether the file is known to be absent from the archive. If useCatalogs is set, it
// also accepts the result of Authority.Presence as proof.
func (a *ArchiveRead) Absent(ctx context.Context, useCatalogs bool) bool {
	switch {
	case a.Done:
		return false
	case a.Err == nil:
		return true
	default:
		return useCatalogs && a.damage() == nil && a.catalogs(ctx) == ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT
	}
}

// AllowsUpstream reports whether upstream may supply a file that no checksum database covers, and
// returns any required hash. A private file is allowed only if it cannot conflict with the archive.
// A public file rarely changes, so it is refused only if the nodes' records indicate that it may be
// archived (see Authority.Presence).
func (a *ArchiveRead) AllowsUpstream(ctx context.Context, private bool) (h1 string, ok bool) {
	if damage := a.damage(); damage != nil {
		return damage.H1, damage.H1 != "" || !private || a.target.Kind == target.Info
	}
	if a.Absent(ctx, true) {
		return "", true
	}
	return "", !private && a.catalogs(ctx) == ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
}

// Failure returns Err as an error for clients. The result never reports the file as missing.
func (a *ArchiveRead) Failure() error {
	if e, ok := errors.AsType[*cacheapi.Error](a.Err); ok && !e.Reason.Absent() {
		return a.Err
	}
	return &cacheapi.Error{Reason: cacheapi.Broken, Source: "archive", Text: a.Err.Error()}
}

// Result returns the archive's part of absence.Evidence, after a read that has not supplied the file. See Absent for useCatalogs.
func (a *ArchiveRead) Result(ctx context.Context, useCatalogs bool) error {
	if a.Done || a.Absent(ctx, useCatalogs) {
		return nil
	}
	return a.Failure()
}

func (a *ArchiveRead) damage() *DamagedError {
	damage, _ := errors.AsType[*DamagedError](a.Err)
	return damage
}

func (a *ArchiveRead) catalogs(ctx context.Context) ringmodv1.ArchivePresence {
	if a.presence == nil {
		a.presence = new(ringmodv1.ArchivePresence)
		if a.routes.Archive != nil {
			*a.presence = a.routes.Archive.Presence(ctx, a.target)
		}
	}
	return *a.presence
}

// ArchivedHash returns the hash that the archive requires for t, or "" if any content may be
// stored.
func (r *Routes) ArchivedHash(ctx context.Context, t target.Target) (string, error) {
	if r.Archive != nil && t.Kind != target.Info {
		return r.Archive.Hash(ctx, t)
	}
	return "", nil
}

// useArchived passes the archive's copy of t to the use callback, which verifies it like an
// upstream file. done is false if another source should be tried.
func (r *Routes) useArchived(ctx context.Context, t target.Target, patient bool, use func(*Supply) error) (done bool, err error) {
	obj, err := r.Archive.Open(ctx, t, patient)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer obj.Body.Close()
	body := &errorRecorder{Reader: obj.Body}
	err = use(&Supply{Source: cacheapi.Archive, Name: "archive", Size: obj.Size, Body: body, H1: obj.H1})
	switch {
	case err == nil:
		r.Jobs.Metrics.Supplied(t.Kind, fromArchive)
		return true, nil
	case isLocal(ctx, err):
		return true, err
	case body.err == nil && isInvalidContent(err):
		r.Archive.Refuse(ctx, t, err)
		return false, &DamagedError{t, obj.H1}
	}
	return false, err
}

// isInvalidContent reports whether err means that the content is invalid, as opposed to
// unverifiable.
func isInvalidContent(err error) bool {
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok {
		return false
	}
	malformed := e.Reason == cacheapi.Broken && e.Source == ""
	return e.Reason == cacheapi.Mismatch || malformed
}
