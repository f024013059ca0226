package archive

import (
	"bytes"
	"context"
	crand "crypto/rand"
	"errors"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"github.com/ringmod/ringmod/internal/work"
)

// bucket is a Store in an S3-compatible bucket.
type bucket struct {
	settings   *settings
	client     atomic.Pointer[minio.Client] // replaced after a redirect to another region
	name       string
	prefix     string             // "" or ending in a slash
	encryption encrypt.ServerSide // nil for the bucket's default

	unconditional atomic.Bool // the server rejects or ignores conditional writes
	verified      atomic.Bool // TryCreate found that the server enforces If-None-Match
	unquoted      atomic.Bool // the server accepts If-Match only without quotes
	writing       work.KeyLock
}

const (
	// writerKey is the metadata key of a random ID that lets a writer recognize its own object
	// after a lost response.
	writerKey = "Ringmod-Writer"
	// cleanupTimeout limits the checks and removals that run even after the caller's context ends.
	cleanupTimeout = 10 * time.Second
	// maxMismatches is how many times the server may reject a current ETag before Update omits
	// If-Match.
	maxMismatches = 6
)

func openBucket(name, prefix string, cfg Config) (Store, error) {
	encryption, err := parseEncryption(cfg.Encryption, cfg.KMSKeyID)
	if err != nil {
		return nil, err
	}
	settings, err := readSettings(cfg.TLS)
	if err != nil {
		return nil, err
	}
	client, err := settings.client()
	if err != nil {
		return nil, err
	}
	b := &bucket{settings: settings, name: name, encryption: encryption}
	b.client.Store(client)
	if prefix != "" {
		b.prefix = prefix + "/"
	}
	return b, nil
}

func (b *bucket) key(op, name string) (string, error) { return b.prefix + name, checkName(op, name) }

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, minio.ObjectInfo, error) {
	key, err := b.key("open", name)
	if err != nil {
		return nil, minio.ObjectInfo{}, err
	}
	body, info, err := b.get(ctx, key)
	if isAbsent(err) {
		return nil, info, notExist(name)
	}
	return body, info, b.failure(err)
}

func (b *bucket) Open(ctx context.Context, name string) (*Object, error) {
	body, info, err := b.open(ctx, name)
	if err != nil {
		return nil, err
	}
	return &Object{Info: Info{Name: name, Size: info.Size, Modified: info.LastModified}, Body: body}, nil
}

func (b *bucket) Create(ctx context.Context, name string, content *io.SectionReader) (*Info, error) {
	if err := checkName("create", name); err != nil {
		return nil, err
	}
	if !b.unconditional.Load() {
		if existing, err := b.create(ctx, name, content, true); !isNotImplemented(err) {
			return existing, b.failure(err)
		}
	}
	release, err := b.writing.Lock(ctx, b.prefix+name) // without If-None-Match, only this lock keeps this process's writers from overwriting each other
	if err != nil {
		return nil, err
	}
	defer release()
	existing, err := b.create(ctx, name, content, false)
	if err == nil && existing == nil { // the unconditional write succeeded, so any earlier 501 was for If-None-Match, not for the encryption headers
		b.unconditional.Store(true)
	}
	return existing, b.failure(err)
}

// create implements Create, with If-None-Match if conditional is set. It reports an existing object
// only after reading its metadata, never from the PUT's status alone.
func (b *bucket) create(ctx context.Context, name string, content *io.SectionReader, conditional bool) (*Info, error) {
	key, writer, probe := b.prefix+name, crand.Text(), strings.HasPrefix(name, probeName)
	opts := minio.PutObjectOptions{UserMetadata: map[string]string{writerKey: writer}}
	if conditional {
		opts.SetMatchETagExcept("*")
	}
	existing := func(info minio.ObjectInfo) *Info {
		if info.UserMetadata[writerKey] == writer { // this call wrote the object, but the response was lost
			return nil
		}
		return &Info{Name: name, Size: info.Size, Modified: info.LastModified}
	}
	for retry := new(retrier); ; {
		if !conditional || !probe && !b.verified.Load() { // the PUT might overwrite an existing object, so check for one first
			info, err := b.stat(ctx, key)
			switch {
			case err == nil:
				return existing(info), nil
			case isAbsent(err):
			case retry.after(ctx, err):
				continue
			default:
				return nil, err
			}
		}
		err := b.put(ctx, key, content, &opts)
		if err == nil || isNotImplemented(err) {
			return nil, err
		}
		statCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		info, statErr := b.stat(statCtx, key)
		cancel()
		switch {
		case statErr == nil && (existing(info) == nil || isConflict(err)):
			return existing(info), nil
		case isThrottled(err): // the server has not evaluated the condition
		case probe && !isConflict(err): // a retry would no longer overlap with TryCreate's other writer
			return nil, err
		case statErr == nil:
			return existing(info), nil
		case isConflict(err) && !isAbsent(statErr):
			err = statErr
		}
		if !retry.after(ctx, err) {
			return nil, err
		}
	}
}

// Update implements Store. After a write without a condition, it reads the file back and repeats
// the change if another process has overwritten it.
func (b *bucket) Update(ctx context.Context, name string, change func([]byte) []byte) error {
	release, err := b.writing.Lock(ctx, b.prefix+name)
	if err != nil {
		return err
	}
	defer release()
	conditional, unquoted := !b.unconditional.Load(), b.unquoted.Load()
	rejected, mismatches := "", 0 // the ETag that got a 412, and how many times it was still current afterwards
	for retry := new(retrier); ; {
		var old []byte
		body, info, err := b.open(ctx, name)
		if err == nil {
			old, err = io.ReadAll(body)
			_ = body.Close()
		}
		absent := errors.Is(err, fs.ErrNotExist)
		if err != nil && !absent {
			if retry.after(ctx, err) {
				continue
			}
			return err
		}
		updated := change(old)
		if !absent && bytes.Equal(updated, old) || absent && updated == nil {
			return nil
		}
		if rejected != "" && info.ETag == rejected { // the 412 was not caused by a race; Ceph, for example, rejects quoted ETags
			mismatches++
			unquoted, conditional = !unquoted, conditional && mismatches < maxMismatches
		} else {
			mismatches = 0
		}
		var opts minio.PutObjectOptions
		putCtx := ctx
		switch {
		case !conditional:
		case absent:
			opts.SetMatchETagExcept("*")
		case unquoted:
			putCtx = context.WithValue(ctx, unquotedETag{}, info.ETag)
		default:
			opts.SetMatchETag(info.ETag)
		}
		err = b.put(putCtx, b.prefix+name, Bytes(updated), &opts)
		rejected = ""
		if statusOf(err) == http.StatusPreconditionFailed {
			rejected = info.ETag
		}
		switch {
		case err == nil && conditional:
			b.unquoted.Store(unquoted)
			return nil
		case err == nil:
		case isNotImplemented(err) && conditional:
			conditional = false
		case isAbsent(err) && retry.pause(ctx): // the object was removed after it was read
		case !retry.after(ctx, err):
			return b.failure(err)
		}
	}
}

func (b *bucket) Remove(ctx context.Context, name string) error {
	key, err := b.key("remove", name)
	if err != nil {
		return err
	}
	for retry := new(retrier); ; {
		err := b.inRegion(func(c minio.Core) error { return c.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}) })
		if err == nil || isAbsent(err) {
			return nil
		}
		if isConflict(err) || !retry.after(ctx, err) { // 409 is how some servers refuse to delete a locked object
			return b.failure(err)
		}
	}
}

func (b *bucket) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	opts := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true}
	return func(yield func(Info, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		err := b.inRegion(func(c minio.Core) error {
			for obj := range c.ListObjectsIter(ctx, b.name, opts) {
				if obj.Err != nil {
					return obj.Err
				}
				name := strings.TrimPrefix(obj.Key, b.prefix)
				if name <= after || strings.HasPrefix(name, ".") || strings.HasSuffix(name, "/") { // some web consoles create directory markers that end in a slash
					continue
				}
				if !yield(Info{Name: name, Size: obj.Size, Modified: obj.LastModified}, nil) {
					return nil
				}
			}
			return ctx.Err() // if ctx ends, the iterator stops without reporting an error
		})
		if err != nil {
			yield(Info{}, b.failure(err))
		}
	}
}
