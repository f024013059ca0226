// Package archivetest provides an in-memory S3 server with fault injection, third-party servers,
// and conformance tests for implementations of archive.Store.
package archivetest

import (
	"bufio"
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Server is an in-memory S3 server that implements the subset used by package archive. It accepts
// any signature and any bucket name.
type Server struct {
	*httptest.Server

	// Fault, if not nil, is called for each request and returns true if it has written the
	// response. It can call Apply first to simulate a lost response.
	Fault func(s *Server, w http.ResponseWriter, r *http.Request) bool
	// These flags imitate stores without reliable conditional writes. Overwrites ignores
	// conditions, Refuses rejects them with 501, and Hasty evaluates them only before it reads the
	// request body.
	Overwrites, Refuses, Hasty bool

	backend http.Handler // if not nil, requests are forwarded to it

	mu    sync.Mutex
	files map[string]object // by bucket and key
	puts  map[string]int    // successful PUTs, by bucket and key
}

type object struct {
	data     []byte
	header   http.Header // user metadata and Content-Type
	modified time.Time
}

// NewServer starts a server on loopback. Its fields may be set until the first request; after that,
// use Server.Trouble to change Fault.
func NewServer(tb testing.TB) *Server {
	tb.Helper()
	s := Start()
	tb.Cleanup(s.Close)
	return s
}

// Start is like NewServer, for use in TestMain. The caller closes the server.
func Start() *Server {
	s := &Server{files: map[string]object{}, puts: map[string]int{}}
	s.Server = httptest.NewServer(s)
	return s
}

// Environ returns the environment variables that point package archive at the server and disable
// the AWS configuration files and the EC2 metadata service.
func (s *Server) Environ() []string { return environ(s.URL, "secret") }

func environ(url, secret string) []string {
	return []string{
		"AWS_ENDPOINT_URL=" + url, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=" + secret, "AWS_REGION=us-east-1",
		"AWS_ENDPOINT_URL_S3=", // cleared, because it would take precedence over AWS_ENDPOINT_URL
		"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=/dev/null", "AWS_SHARED_CREDENTIALS_FILE=/dev/null",
	}
}

// Trouble sets s.Fault. It is safe to call while the server is running.
func (s *Server) Trouble(fault func(s *Server, w http.ResponseWriter, r *http.Request) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Fault = fault
}

// Refuse returns a function for Server.Fault that fails every request with the given status.
func Refuse(status int) func(*Server, http.ResponseWriter, *http.Request) bool {
	return RefuseWith(status, http.StatusText(status))
}

// RefuseWith is like Refuse, with a specific S3 error code.
func RefuseWith(status int, code string) func(*Server, http.ResponseWriter, *http.Request) bool {
	return func(_ *Server, w http.ResponseWriter, _ *http.Request) bool {
		refuse(w, status, code)
		return true
	}
}

// Files returns the number of successful PUTs of each existing file, by "BUCKET/KEY".
func (s *Server) Files() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := maps.Clone(s.puts)
	maps.DeleteFunc(files, func(name string, _ int) bool { _, ok := s.files[name]; return !ok })
	return files
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	fault := s.Fault
	s.mu.Unlock()
	if fault == nil || !fault(s, w, r) {
		s.Apply(w, r)
	}
}

// Apply serves r without calling Fault.
func (s *Server) Apply(w http.ResponseWriter, r *http.Request) {
	name := strings.Trim(r.URL.Path, "/")
	switch {
	case s.backend != nil:
		s.backend.ServeHTTP(w, r)
	case !strings.Contains(name, "/") && r.Method == http.MethodGet && r.URL.Query().Has("location"):
		fmt.Fprint(w, `<LocationConstraint/>`)
	case !strings.Contains(name, "/") && r.Method == http.MethodGet:
		s.list(w, name+"/", r.URL.Query())
	case r.Method == http.MethodPut:
		s.put(w, r, name)
	case r.Method == http.MethodDelete:
		s.mu.Lock()
		delete(s.files, name)
		s.mu.Unlock()
		w.WriteHeader(http.StatusNoContent)
	default:
		s.get(w, r, name)
	}
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", strings.ReplaceAll(code, " ", ""))
}

func (f object) etag() string { return fmt.Sprintf("%q", fmt.Sprintf("%x", md5.Sum(f.data))) }

func (s *Server) get(w http.ResponseWriter, r *http.Request, name string) {
	s.mu.Lock()
	f, ok := s.files[name]
	s.mu.Unlock()
	if !ok {
		refuse(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	maps.Copy(w.Header(), f.header)
	w.Header().Set("ETag", f.etag())
	http.ServeContent(w, r, name, f.modified, bytes.NewReader(f.data))
}

func (s *Server) put(w http.ResponseWriter, r *http.Request, name string) {
	s.mu.Lock()
	old, exists := s.files[name]
	s.mu.Unlock()
	data, err := io.ReadAll(body(r))
	if err != nil {
		refuse(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	if want, sum := r.Header.Get("Content-MD5"), md5.Sum(data); want != "" && want != base64.StdEncoding.EncodeToString(sum[:]) {
		refuse(w, http.StatusBadRequest, "BadDigest")
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.Hasty {
		old, exists = s.files[name]
	}
	want := r.Header.Get("If-Match")
	switch {
	case s.Refuses && (want != "" || r.Header.Get("If-None-Match") != ""):
		refuse(w, http.StatusNotImplemented, "NotImplemented")
		return
	case s.Overwrites:
	case exists && r.Header.Get("If-None-Match") == "*", exists && want != "" && want != old.etag() && `"`+want+`"` != old.etag():
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
		return
	case !exists && want != "":
		refuse(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	f := object{data: data, header: http.Header{"Content-Type": r.Header["Content-Type"]}, modified: time.Now()}
	for key, values := range r.Header {
		if strings.HasPrefix(key, "X-Amz-Meta-") {
			f.header[key] = values
		}
	}
	s.files[name] = f
	s.puts[name]++
	w.Header().Set("ETag", f.etag())
}

// body returns the payload of r, decoding the signed chunks that clients send over plain HTTP.
func body(r *http.Request) io.Reader {
	if !strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-") {
		return r.Body
	}
	return &chunkReader{lines: bufio.NewReader(r.Body)}
}

// chunkReader decodes the aws-chunked encoding. Each chunk is a "SIZE;chunk-signature=…" line,
// the data and a line break. The last has size 0.
type chunkReader struct {
	lines *bufio.Reader
	left  int64
	ended bool
}

func (c *chunkReader) Read(p []byte) (int, error) {
	for c.left == 0 {
		if c.ended {
			return 0, io.EOF
		}
		line, err := textproto.NewReader(c.lines).ReadLine()
		if err != nil {
			return 0, io.ErrUnexpectedEOF
		}
		if line == "" {
			continue
		}
		size, _, _ := strings.Cut(line, ";")
		if c.left, err = strconv.ParseInt(size, 16, 64); err != nil {
			return 0, err
		}
		c.ended = c.left == 0
	}
	n, err := c.lines.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

type listing struct {
	XMLName  xml.Name `xml:"ListBucketResult"`
	Contents []listEntry

	IsTruncated           bool
	NextContinuationToken string
}

type listEntry struct {
	Key          string
	LastModified time.Time
	ETag         string
	Size         int
}

const maxKeys = 1000

func (s *Server) list(w http.ResponseWriter, bucket string, query url.Values) {
	limit := maxKeys
	if n, err := strconv.Atoi(query.Get("max-keys")); err == nil {
		limit = min(limit, n)
	}
	after := max(query.Get("start-after"), query.Get("continuation-token"))
	var page listing
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		key, ok := strings.CutPrefix(name, bucket)
		if !ok || !strings.HasPrefix(key, query.Get("prefix")) || key <= after {
			continue
		}
		if len(page.Contents) == limit {
			page.IsTruncated, page.NextContinuationToken = true, page.Contents[limit-1].Key
			break
		}
		f := s.files[name]
		page.Contents = append(page.Contents, listEntry{key, f.modified.UTC(), f.etag(), len(f.data)})
	}
	w.Header().Set("Content-Type", "application/xml")
	_ = xml.NewEncoder(w).Encode(page)
}
