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

// Response is a response that was read whole.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// Fetch asks for url; an answer that was cut is an error.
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

var ErrNotFound = errors.New("404")

// Digest reads url whole and returns the digest of the body; errAbsent for 404.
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

// Get returns status and text of an answer.
func Get(p *harness.Process, name string) (status int, text string, err error) {
	resp, err := p.Client().Get(p.URL() + "/" + name)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}
