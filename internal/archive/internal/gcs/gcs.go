// Package gcs is a client for a bucket in Google Cloud Storage.
//
// It calls the JSON API directly, because Google's storage module links gRPC's xDS and Cloud
// Monitoring. Application Default Credentials come from golang.org/x/oauth2/google.
package gcs

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

const (
	maxPath       = 1024
	projectHeader = "X-Goog-User-Project"
	writerKey     = "ringmod-writer"
	scope         = "https://www.googleapis.com/auth/devstorage.read_write"
)

// Bucket implements [objects.Service].
type Bucket struct {
	client   objects.Client
	bearer   *objects.Bearer // nil for an emulator
	endpoint string
	path     string       // of the bucket's objects, below the endpoint
	project  atomic.Value // string: the quota project of the credentials
	pays     atomic.Bool  // the bucket has Requester Pays
}

var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]+[a-z0-9]$`)

// Open returns the named bucket. Credentials are looked up at the first request.
func Open(name string, transport http.RoundTripper) (*Bucket, error) {
	if !bucketName.MatchString(name) {
		return nil, fmt.Errorf("%q is not a bucket name: use gs://BUCKET/PREFIX", name)
	}
	if file := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); strings.Contains(file, `"`) || len(file) > maxPath { // an error from opening it would show the key
		return nil, errors.New("GOOGLE_APPLICATION_CREDENTIALS must be the name of a file, not its content")
	}
	b := &Bucket{path: "/storage/v1/b/" + name + "/o"}
	source := "STORAGE_EMULATOR_HOST"
	text := os.Getenv(source)
	if text == "" {
		source, b.bearer = "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE", b.defaultBearer(transport)
		text = cmp.Or(os.Getenv(source), "https://storage.googleapis.com")
	} else if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	endpoint, err := objects.ParseEndpoint(source, strings.TrimSuffix(strings.TrimRight(text, "/"), "/storage/v1"))
	if err == nil && b.bearer != nil {
		err = objects.CheckBearerEndpoint(endpoint)
	}
	if err != nil {
		return nil, err
	}
	b.endpoint = endpoint.String()
	b.client = objects.Client{Location: fmt.Sprintf("bucket %s at %s", name, endpoint), Transport: transport}
	return b, nil
}

// defaultBearer obtains tokens from Application Default Credentials. It looks them up each time, so
// that a rotated file takes effect.
func (b *Bucket) defaultBearer(transport http.RoundTripper) *objects.Bearer {
	return &objects.Bearer{Fetch: func(ctx context.Context) (string, time.Time, error) {
		ctx = context.WithValue(ctx, oauth2.HTTPClient, &http.Client{Transport: transport, Timeout: objects.TokenTimeout})
		var token *oauth2.Token
		credentials, err := google.FindDefaultCredentials(ctx, scope)
		if err == nil {
			token, err = credentials.TokenSource.Token()
		}
		if err != nil {
			return "", time.Time{}, fmt.Errorf("%s: set GOOGLE_APPLICATION_CREDENTIALS to a valid file, or give this machine a service account",
				strings.Join(strings.Fields(err.Error()), " "))
		}
		var file struct {
			Project string `json:"quota_project_id"`
		}
		_ = json.Unmarshal(credentials.JSON, &file) // a VM has no file
		b.project.Store(cmp.Or(os.Getenv("GOOGLE_CLOUD_QUOTA_PROJECT"), file.Project))
		return token.AccessToken, cmp.Or(token.Expiry, time.Now().Add(time.Hour)), nil
	}}
}

func (b *Bucket) objectPath(key string) string { return b.path + "/" + objects.Escape(key) }

// do sends a request, which prepare may modify first, and fails unless it succeeds. A 404 has the
// kind objects.Absent, which the caller must pass to confirmAbsent or treat as a missing bucket.
func (b *Bucket) do(ctx context.Context, method, path string, prepare func(*http.Request)) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, b.endpoint+path, nil)
	if err != nil {
		return nil, b.client.Wrap(err)
	}
	if prepare != nil {
		prepare(req)
	}
	if b.bearer != nil {
		if err := b.bearer.Authorize(req); err != nil {
			return nil, b.client.Wrap(err)
		}
	}
	if project, _ := b.project.Load().(string); b.pays.Load() {
		req.Header.Set(projectHeader, project)
	}
	resp, err := b.client.Send(req)
	if err != nil || resp.StatusCode/100 == 2 {
		return resp, err
	}
	defer resp.Body.Close()
	r := readRefusal(resp)
	switch {
	case r.Status == http.StatusNotFound && strings.Contains(path, b.path+"/"):
		r.Kind = objects.Absent
	case r.Status == http.StatusNotFound:
		r.Fix = "create the bucket, or correct the URL"
	case r.Code == "retentionPolicyNotMet" || r.Code == "objectUnderActiveHold":
		r.Kind = objects.Immutable
	case r.Status == http.StatusBadRequest && (r.Code == "required" || strings.Contains(r.Message, "requester pays")):
		// Naming a project takes a permission that other buckets do not need.
		if project, _ := b.project.Load().(string); project != "" && req.Header.Get(projectHeader) == "" {
			b.pays.Store(true)
			return b.do(ctx, method, path, prepare)
		}
		r.Fix = "for a Requester Pays bucket, set GOOGLE_CLOUD_QUOTA_PROJECT to the project to bill"
	case r.Status == http.StatusUnauthorized && b.bearer != nil:
		b.bearer.Rejected(req)
		r.Fix = "check that the credentials have not expired or been revoked"
	default:
		classify(&r)
	}
	return nil, b.client.Refused(r)
}

// classify sets the kind or the fix of a refusal that means the same for every request.
func classify(r *objects.Refusal) {
	switch {
	case r.Status == http.StatusPreconditionFailed && strings.Contains(r.Code, "condition"): // a violated organization policy is also a 412
		r.Kind = objects.Mismatch
	case r.Status == http.StatusConflict:
		r.Kind = objects.Transient
	case r.Status == http.StatusForbidden && (r.Code == "rateLimitExceeded" || r.Code == "userRateLimitExceeded"):
		r.Kind = objects.Throttled
	case r.Status == http.StatusForbidden && (r.Code == "forbidden" || r.Code == "insufficientPermissions" || r.Code == ""):
		r.Fix = "grant roles/storage.objectUser on the bucket (objectViewer to import); on a VM, also check its access scopes"
	}
}

func readRefusal(resp *http.Response) objects.Refusal {
	r := objects.Refusal{Status: resp.StatusCode}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, objects.MaxErrorBody))
	var document struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	if json.Unmarshal(body, &document) == nil {
		r.Message = document.Error.Message
		if len(document.Error.Errors) > 0 {
			r.Code = document.Error.Errors[0].Reason
		}
	} else if !strings.Contains(string(body), "<") { // downloads fail with plain text
		r.Message = string(body)
	}
	return r
}

// confirmAbsent runs request, and passes on its 404 only if a listing lacks the key too. The API
// has one error code for a missing object and a missing bucket.
func (b *Bucket) confirmAbsent(ctx context.Context, key string, request func() error) error {
	for range 3 { // repeated if the object was created between the request and the listing
		err := request()
		if objects.KindOf(err) != objects.Absent {
			return err
		}
		listed := false
		for attrs, err := range b.list(ctx, key, "1") { // the key sorts first among those that start with it
			if err != nil {
				return err
			}
			listed = attrs.Key == key
			break
		}
		if !listed {
			return err
		}
	}
	return b.client.Refused(objects.Refusal{
		Kind: objects.Transient, Status: http.StatusNotFound, Message: key + " is listed but cannot be read", Fix: "check any proxy in front of the store",
	})
}

// resource is an object's metadata, or a page of a listing.
type resource struct {
	Kind       string
	Name       string
	Size       json.Number
	Generation json.Number
	Updated    time.Time
	Metadata   map[string]string

	Items         []resource
	NextPageToken string
}

func (r *resource) attrs() objects.Attrs {
	size, _ := r.Size.Int64()
	return objects.Attrs{Key: r.Name, Size: size, Modified: r.Updated, Version: r.Generation.String(), Writer: r.Metadata[writerKey]}
}

// call is like do, for a request whose response is a resource of the given kind.
func (b *Bucket) call(ctx context.Context, method, path, kind string, prepare func(*http.Request)) (r resource, err error) {
	resp, err := b.do(ctx, method, path, prepare)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, objects.MaxDocument))
	if err == nil && (json.Unmarshal(body, &r) != nil || r.Kind != kind) {
		return r, b.client.Unexpected(resp)
	}
	return r, b.client.Wrap(err)
}

// Get implements [objects.Service].
func (b *Bucket) Get(ctx context.Context, key string) (body io.ReadCloser, attrs objects.Attrs, err error) {
	err = b.confirmAbsent(ctx, key, func() error {
		resp, err := b.do(ctx, http.MethodGet, "/download"+b.objectPath(key)+"?alt=media", nil) //nolint:bodyclose // Client.Body returns or closes it
		if err != nil {
			return err
		}
		attrs = objects.Attrs{Key: key, Size: resp.ContentLength, Version: resp.Header.Get("X-Goog-Generation")}
		attrs.Modified, _ = http.ParseTime(resp.Header.Get("Last-Modified"))
		body, err = b.client.Body(resp, key, "X-Goog-Generation", "X-Goog-Stored-Content-Encoding")
		return err
	})
	return body, attrs, err
}

// Stat implements [objects.Service].
func (b *Bucket) Stat(ctx context.Context, key string) (objects.Attrs, error) {
	var r resource
	err := b.confirmAbsent(ctx, key, func() (err error) {
		r, err = b.call(ctx, http.MethodGet, b.objectPath(key), "storage#object", nil)
		return err
	})
	return r.attrs(), err
}

// Put implements [objects.Service].
func (b *Bucket) Put(ctx context.Context, key string, content *io.SectionReader, opts objects.PutOptions) error {
	query := url.Values{"uploadType": {"multipart"}}
	if opts.IfAbsent {
		query.Set("ifGenerationMatch", "0")
	} else if opts.IfVersion != "" {
		query.Set("ifGenerationMatch", opts.IfVersion)
	}
	metadata, err := json.Marshal(map[string]any{
		"name": key, "contentType": opts.ContentType, "md5Hash": opts.MD5, "metadata": map[string]string{writerKey: opts.Writer},
		"cacheControl": "no-cache", // by default, Google serves public objects from a cache for an hour, even after a change
	})
	if err != nil {
		return err
	}
	boundary := rand.Text()
	head := fmt.Sprintf("--%s\r\nContent-Type: application/json\r\n\r\n%s\r\n--%[1]s\r\nContent-Type: %[3]s\r\n\r\n", boundary, metadata, opts.ContentType)
	tail := "\r\n--" + boundary + "--\r\n"
	_, err = b.call(ctx, http.MethodPost, "/upload"+b.path+"?"+query.Encode(), "storage#object", func(req *http.Request) {
		req.Header.Set("Content-Type", "multipart/related; boundary="+boundary)
		objects.SetBody(req, int64(len(head)+len(tail))+content.Size(), func() io.Reader {
			return io.MultiReader(strings.NewReader(head), io.NewSectionReader(content, 0, content.Size()), strings.NewReader(tail))
		})
	})
	return err
}

// Delete implements [objects.Service].
func (b *Bucket) Delete(ctx context.Context, key string) error {
	return b.confirmAbsent(ctx, key, func() error {
		resp, err := b.do(ctx, http.MethodDelete, b.objectPath(key), nil)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusNoContent && !strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json") {
			return b.client.Unexpected(resp)
		}
		return nil
	})
}

// List implements [objects.Service].
func (b *Bucket) List(ctx context.Context, prefix string) iter.Seq2[objects.Attrs, error] {
	return b.list(ctx, prefix, "1000")
}

func (b *Bucket) list(ctx context.Context, prefix, pageSize string) iter.Seq2[objects.Attrs, error] {
	return objects.Pages(ctx, func(token string) ([]objects.Attrs, string, error) {
		query := url.Values{"prefix": {prefix}, "maxResults": {pageSize}, "fields": {"kind,nextPageToken,items(name,size,updated)"}}
		if token != "" {
			query.Set("pageToken", token)
		}
		r, err := b.call(ctx, http.MethodGet, b.path+"?"+query.Encode(), "storage#objects", nil)
		page := make([]objects.Attrs, len(r.Items))
		for i := range r.Items {
			page[i] = r.Items[i].attrs()
		}
		return page, r.NextPageToken, err
	})
}
