package systest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// Response is an HTTP response with its complete body.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// Fetch sends a GET request to url. A truncated response is an error.
func Fetch(t *testing.T, url string) (Response, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return Response{resp.StatusCode, resp.Header, string(body)}, err
}

// ErrNotFound is returned by [Digest] for status 404.
var ErrNotFound = errors.New("404")

// Digest returns the SHA-256 hash of the response body for url.
func Digest(ctx context.Context, url string) ([32]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return [32]byte{}, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return [32]byte{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return [32]byte{}, err
	case resp.StatusCode == http.StatusNotFound:
		return [32]byte{}, ErrNotFound
	case resp.StatusCode != http.StatusOK:
		return [32]byte{}, fmt.Errorf("status %s: %s", resp.Status, body)
	}
	return sha256.Sum256(body), nil
}

// Get requests a target from p and returns the status and body.
func Get(p *harness.Process, name string) (status int, text string, err error) {
	resp, err := p.Client().Get(p.URL() + "/" + name)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}
