package upstream

import (
	"compress/gzip"
	"io"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/source/redial"
)

// send makes one request, and counts its body as it was transferred. It therefore requests and decodes
// gzip itself, in the cases in which http.Transport would.
func (h *hopTransport) send(req *http.Request) (*http.Response, error) {
	compress := req.Header.Get("Accept-Encoding") == "" && req.Header.Get("Range") == "" && req.Method != http.MethodHead
	if compress {
		req = req.Clone(req.Context())
		req.Header.Set("Accept-Encoding", "gzip")
	}
	resp, err := redial.Transport{Transport: h.base}.RoundTrip(req)
	if err != nil || resp.ContentLength == 0 {
		return resp, err
	}
	resp.Body = countedBody{resp.Body, h.received}
	if compress && strings.EqualFold(resp.Header.Get("Content-Encoding"), "gzip") {
		resp.Header.Del("Content-Encoding")
		resp.Header.Del("Content-Length")
		resp.Body = &gzipBody{ReadCloser: resp.Body}
		resp.ContentLength, resp.Uncompressed = -1, true
	}
	return resp, nil
}

type countedBody struct {
	io.ReadCloser

	count func(bytes int64)
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.count(int64(n))
	return n, err
}

// gzipBody decompresses a body. It reads nothing before the first Read, to which the timeout for stalls applies.
type gzipBody struct {
	io.ReadCloser

	content *gzip.Reader
	err     error
}

func (b *gzipBody) Read(p []byte) (int, error) {
	if b.content == nil && b.err == nil {
		b.content, b.err = gzip.NewReader(b.ReadCloser)
	}
	if b.err != nil {
		return 0, b.err
	}
	return b.content.Read(p)
}
