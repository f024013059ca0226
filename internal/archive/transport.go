package archive

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// recoveringTransport closes its idle connections when a request gets no response. If the store has
// moved, they are all dead, and each would cost another request its timeout. A canceled request
// counts too, because callers give up before the system detects a dead connection.
type recoveringTransport struct{ pool *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t recoveringTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.pool.RoundTrip(req)
	if err != nil {
		t.pool.CloseIdleConnections()
	}
	return resp, err
}

// unquotedETag is the context key for an ETag that s3Transport sends in If-Match without quotes. It
// is needed because minio-go always adds them.
type unquotedETag struct{}

// s3Transport rejects 404 responses without an S3 error code, and HTML pages in response to a
// DELETE or a listing. minio-go would mistake them for a missing object or a success.
type s3Transport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t s3Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if etag, ok := req.Context().Value(unquotedETag{}).(string); ok && req.Method == http.MethodPut {
		req = req.Clone(req.Context())
		req.Header.Set("If-Match", etag) // changed after signing, which is safe because the signature need not cover If-Match
	}
	resp, err := t.next.RoundTrip(req)
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusOK && isHTML(resp) && (req.Method == http.MethodDelete || req.URL.Query().Has("list-type")):
		_ = resp.Body.Close()
		return nil, notS3("an HTML page")
	case resp.StatusCode != http.StatusNotFound:
		return resp, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, objects.MaxErrorBody))
	_ = resp.Body.Close()
	if err != nil {
		return nil, err
	}
	var document struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}
	if xml.Unmarshal(body, &document) != nil || document.Code == "" {
		return nil, notS3("404 without an S3 error code")
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

func isHTML(resp *http.Response) bool {
	return resp.ContentLength != 0 && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html")
}

func notS3(response string) error {
	return fmt.Errorf("not an S3 response (%s): check AWS_ENDPOINT_URL and any proxy in front of the store", response)
}
