package archive

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"iter"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
	"github.com/ringmod/ringmod/internal/work"
)

// bucket is a Store in an object storage service.
type bucket struct {
	service objects.Service
	prefix  string // "" or ending in a slash
	lenient bool   // the service may be any S3 implementation, so Update may omit a condition that never holds

	unconditional atomic.Bool // the server rejects or ignores conditional writes
	verified      atomic.Bool // TryCreate found that the server enforces If-None-Match
	unquoted      atomic.Bool // the server accepts If-Match only without quotes
	immutable     atomic.Bool // the bucket has immutableMark
	writing       work.KeyLock
}

const (
	// cleanupTimeout limits the checks and removals that run even after the caller's context ends.
	cleanupTimeout = 10 * time.Second
	// maxMismatches is how many times the server may reject a current version before Update omits
	// the condition or fails.
	maxMismatches = 6
)

func isAbsent(err error) bool { return objects.KindOf(err) == objects.Absent }

func isUnsupported(err error) bool { return objects.KindOf(err) == objects.Unsupported }

func (b *bucket) key(op, name string) (string, error) { return b.prefix + name, checkName(op, name) }

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, objects.Attrs, error) {
	key, err := b.key("open", name)
	if err != nil {
		return nil, objects.Attrs{}, err
	}
	body, info, err := b.service.Get(ctx, key)
	if isAbsent(err) {
		return nil, info, notExist(name)
	}
	return body, info, err
}

func (b *bucket) Open(ctx context.Context, name string) (*Object, error) {
	body, info, err := b.open(ctx, name)
	if err != nil {
		return nil, err
	}
	return b.current(ctx, &Object{Info: Info{Name: name, Size: info.Size, Modified: info.Modified}, Body: body})
}

func (b *bucket) Create(ctx context.Context, name string, content *io.SectionReader) (*Info, error) {
	if err := checkName("create", name); err != nil {
		return nil, err
	}
	if !b.unconditional.Load() {
		if existing, err := b.create(ctx, name, content, true); !isUnsupported(err) {
			return existing, err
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
	return existing, err
}

// create implements Create, with If-None-Match if conditional is set. It reports an existing object
// only after reading its metadata, never from the PUT's status alone.
func (b *bucket) create(ctx context.Context, name string, content *io.SectionReader, conditional bool) (*Info, error) {
	key, writer, probe := b.prefix+name, rand.Text(), strings.HasPrefix(name, probeName)
	opts := objects.PutOptions{Writer: writer, IfAbsent: conditional}
	existing := func(info objects.Attrs) *Info {
		if info.Writer == writer { // this call wrote the object, but the response was lost
			return nil
		}
		return &Info{Name: name, Size: info.Size, Modified: info.Modified}
	}
	for retry := new(objects.Retrier); ; {
		if !conditional || !probe && !b.verified.Load() { // the PUT might overwrite an existing object, so check for one first
			info, err := b.service.Stat(ctx, key)
			switch {
			case err == nil:
				return existing(info), nil
			case isAbsent(err):
			case retry.After(ctx, err):
				continue
			default:
				return nil, err
			}
		}
		err := b.put(ctx, key, content, opts)
		if err == nil || isUnsupported(err) {
			return nil, err
		}
		statCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		info, statErr := b.service.Stat(statCtx, key)
		cancel()
		switch {
		case statErr == nil && (existing(info) == nil || objects.IsConflict(err)):
			return existing(info), nil
		case objects.KindOf(err) == objects.Throttled: // the server has not evaluated the condition
		case probe && !objects.IsConflict(err): // a retry would no longer overlap with TryCreate's other writer
			return nil, err
		case statErr == nil:
			return existing(info), nil
		case objects.IsConflict(err) && !isAbsent(statErr):
			err = statErr
		}
		if !retry.After(ctx, err) {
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
	c := &condition{lenient: b.lenient, enabled: !b.unconditional.Load(), unquoted: b.unquoted.Load()}
	for retry := new(objects.Retrier); ; {
		old, version, err := b.read(ctx, name)
		absent := errors.Is(err, fs.ErrNotExist)
		if err != nil && !absent {
			if retry.After(ctx, err) {
				continue
			}
			return err
		}
		updated := change(old)
		if !absent && bytes.Equal(updated, old) || absent && updated == nil {
			return nil
		}
		opts, ok := c.next(version, absent)
		if !ok {
			return errors.New("the store returned " + name + " without its version: check any proxy in front of it")
		}
		switch err := b.put(ctx, b.prefix+name, Bytes(updated), opts); {
		case err == nil && c.enabled && (absent || version != ""): // any other write is read back
			b.unquoted.Store(c.unquoted)
			return nil
		case err != nil && !c.retryAfter(ctx, retry, version, err):
			return err
		}
	}
}

func (b *bucket) read(ctx context.Context, name string) (data []byte, version string, err error) {
	body, info, err := b.open(ctx, name)
	if err == nil {
		data, err = io.ReadAll(body)
		_ = body.Close()
	}
	return data, info.Version, err
}

// condition adapts the writes of one Update to the conditions that the server accepts.
type condition struct {
	lenient, enabled, unquoted bool

	rejected   string // the version for which the last write got a 412
	mismatches int    // how many times in a row that version was still current afterwards
}

// next returns the options of a write that replaces version. ok is false if no safe write is possible.
func (c *condition) next(version string, absent bool) (_ objects.PutOptions, ok bool) {
	if c.rejected != "" && version == c.rejected { // the 412 was not caused by a race; Ceph, for example, rejects quoted ETags
		c.mismatches++
		c.unquoted, c.enabled = !c.unquoted, c.enabled && (c.mismatches < maxMismatches || !c.lenient)
	} else {
		c.mismatches = 0
	}
	c.rejected = ""
	if !c.enabled {
		return objects.PutOptions{}, true
	}
	return objects.PutOptions{IfAbsent: absent, IfVersion: version, Unquoted: c.unquoted}, absent || version != "" || c.lenient
}

// retryAfter records a failed write and reports, after any delay, whether to try again.
func (c *condition) retryAfter(ctx context.Context, retry *objects.Retrier, version string, err error) bool {
	switch {
	case isUnsupported(err) && c.enabled:
		c.enabled = false
		return true
	case c.mismatches >= maxMismatches && !c.lenient:
		return false
	case isAbsent(err): // the object was removed after it was read
		return retry.Pause(ctx)
	case objects.KindOf(err) == objects.Mismatch:
		c.rejected = version
	}
	return retry.After(ctx, err)
}

func (b *bucket) Remove(ctx context.Context, name string) error {
	key, err := b.key("remove", name)
	if err != nil {
		return err
	}
	for retry := new(objects.Retrier); ; {
		err := b.service.Delete(ctx, key)
		if err == nil || isAbsent(err) {
			return nil
		}
		if objects.IsConflict(err) || !retry.After(ctx, err) { // 409 is how some servers refuse to delete a locked object
			return err
		}
	}
}

func (b *bucket) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		count, marked := 0, "" // a key at a power of two recurs if the listing loops (Brent's algorithm)
		for obj, err := range b.service.List(ctx, b.prefix+prefix) {
			if err == nil && count > 0 && obj.Key == marked {
				err = objects.ErrLoop
			}
			if err != nil {
				yield(Info{}, err)
				return
			}
			if count++; count&(count-1) == 0 {
				marked = obj.Key
			}
			name := strings.TrimPrefix(obj.Key, b.prefix)
			if name <= after || strings.HasPrefix(name, ".") || strings.HasSuffix(name, "/") { // some web consoles create directory markers that end in a slash
				continue
			}
			if !yield(Info{Name: name, Size: obj.Size, Modified: obj.Modified}, nil) {
				return
			}
		}
	}
}

func (b *bucket) put(ctx context.Context, key string, content *io.SectionReader, opts objects.PutOptions) (err error) {
	if opts.MD5, err = contentMD5(content); err != nil { // S3 buckets with Object Lock require it
		return err
	}
	opts.ContentType = contentType(key)
	return b.service.Put(ctx, key, content, opts)
}

func contentMD5(content *io.SectionReader) (string, error) {
	var source io.ReaderAt = content
	if outer, _, _ := content.Outer(); isStalling(outer) { // hashing must not trigger the stallingReader's pause, which has to occur during the request
		source = zeros{}
	}
	sum := md5.New()
	_, err := io.Copy(sum, io.NewSectionReader(source, 0, content.Size()))
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), err
}

func contentType(name string) string {
	switch path.Ext(name) {
	case ".zip":
		return "application/zip"
	case ".info":
		return "application/json"
	}
	if path.Base(name) == "@latest" {
		return "application/json"
	}
	return "text/plain; charset=utf-8"
}
