package upstream

import (
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
)

// checkContent rejects and closes a body that cannot be the file t, such as a login page. To check
// a file other than a zip or tile, it reads the file into memory. It also filters version lists
// with versionLines.
func checkContent(t target.Target, resp *Response) (*Response, *cacheapi.Error) {
	var err error
	switch {
	case resp.NotModified, t.Kind == target.SumdbSupported, t.Kind == target.SumdbTile:
		return resp, nil
	case t.Kind == target.Zip:
		err = checkZip(resp)
	default:
		err = checkSmall(t, resp)
	}
	if err == nil {
		return resp, nil
	}
	_ = resp.Body.Close()
	e := *asError(err)
	e.Source = cmp.Or(e.Source, resp.Source)
	return nil, &e
}

func checkSmall(t target.Target, resp *Response) error {
	data, err := io.ReadAll(resp.Body) // resp.Body enforces a size limit
	if err != nil {
		return err
	}
	if t.Kind == target.List {
		data = versionLines(t.Path, data)
	}
	if err := checkForm(t, data); err != nil {
		return err
	}
	_ = resp.Body.Close()
	resp.Body, resp.Size = io.NopCloser(bytes.NewReader(data)), int64(len(data))
	return nil
}

func checkForm(t target.Target, data []byte) (err error) {
	switch t.Kind {
	case target.SumdbLookup:
		_, _, _, err = tlog.ParseRecord(data)
	case target.SumdbLatest:
		_, err = tlog.ParseTree(data)
	default:
		return verify.Form(t, data)
	}
	if err != nil {
		return broken("", err, "response is not valid checksum database data")
	}
	return nil
}

// versionLines returns the lines of a version list that begin with a valid version of the module,
// because some proxies also list other major versions or other Git tags. Data that is not a list is
// returned unchanged, for checkForm to reject.
func versionLines(path string, data []byte) []byte {
	_, major, _ := module.SplitPathVersion(path)
	var lines []byte
	looksLikeList := false
	for line := range bytes.Lines(data) {
		fields := strings.Fields(string(line))
		if len(fields) == 0 {
			continue
		}
		looksLikeList = looksLikeList || (len(fields) <= 2 && looksLikeVersion(fields[0]))
		if semver.IsValid(fields[0]) && module.CheckPathMajor(fields[0], major) == nil {
			lines = append(lines, line...)
		}
	}
	if !looksLikeList {
		return data
	}
	return lines
}

// looksLikeVersion reports whether word has a digit, and no sign of HTML or JSON.
func looksLikeVersion(word string) bool {
	return strings.ContainsAny(word, "0123456789") && !strings.ContainsAny(word, "<>{}")
}

// checkZip checks that the body starts with a zip signature, without consuming any of it.
func checkZip(resp *Response) error {
	head := make([]byte, 4)
	n, err := io.ReadFull(resp.Body, head)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	if start := string(head[:n]); start != "PK\x03\x04" && start != "PK\x05\x06" {
		return broken(resp.Source, errNotAFile, "response is not a zip file")
	}
	resp.Body = &prefixedBody{resp.Body, head}
	return nil
}

// prefixedBody replays the bytes in head before the rest of the body.
type prefixedBody struct {
	io.ReadCloser

	head []byte
}

func (h *prefixedBody) Read(p []byte) (int, error) {
	if len(h.head) == 0 {
		return h.ReadCloser.Read(p)
	}
	n := copy(p, h.head)
	h.head = h.head[n:]
	return n, nil
}

func (h *prefixedBody) Close() error {
	h.head = nil
	return h.ReadCloser.Close()
}

// decode decompresses gzip, which some CDNs send unrequested, and rejects other encodings.
func decode(source string, resp *http.Response) *cacheapi.Error {
	encoding := strings.ToLower(strings.TrimSpace(resp.Header.Get("Content-Encoding")))
	switch encoding {
	case "", "identity":
		return nil
	case "gzip", "x-gzip":
	default:
		return broken(source, nil, "response has unexpected content encoding %q", oneLine(encoding))
	}
	if resp.StatusCode != http.StatusOK {
		return broken(source, nil, "partial response is unexpectedly compressed")
	}
	zr, err := gzip.NewReader(resp.Body)
	if encErr := encodingError(source, err); encErr != nil {
		return encErr
	}
	if err != nil {
		return broken(source, err, "connection lost before the first byte")
	}
	resp.Body = &decodedBody{zr, resp.Body}
	resp.ContentLength, resp.Uncompressed = -1, true
	return nil
}

type decodedBody struct {
	io.Reader
	io.Closer
}

// encodingError returns an error only if err shows that the body is not valid gzip.
func encodingError(source string, err error) *cacheapi.Error {
	_, corrupt := errors.AsType[flate.CorruptInputError](err)
	if !corrupt && !errors.Is(err, gzip.ErrHeader) && !errors.Is(err, gzip.ErrChecksum) {
		return nil
	}
	return broken(source, err, "response body does not match its Content-Encoding")
}

// latestFromList derives @latest from the version list, as the go command would, because proxies
// need not support @latest. If no version can be selected, it returns fetchErr, the error from the
// request for @latest.
func (c *Client) latestFromList(ctx context.Context, e entry, path string, fetchErr *cacheapi.Error, o cacheapi.Options) (*Response, *cacheapi.Error) {
	list, ok := c.readFile(ctx, e, path, "", target.List, o)
	if !ok {
		return nil, fetchErr
	}
	version := resolve.FromList(path, list, func(version string, _ resolve.Files) []byte {
		mod, _ := c.readFile(ctx, e, path, version, target.Mod, o)
		return mod
	}).Latest()
	if version == "" {
		return nil, fetchErr
	}
	t, err := target.ForVersion(module.Version{Path: path, Version: version}, target.Info)
	if err != nil {
		return nil, fetchErr
	}
	resp, fetchErr := c.fetchThroughCluster(ctx, e, t, o)
	if fetchErr == nil {
		resp.Validators = Validators{} // drop the validators, which describe the .info file, not @latest
	}
	return resp, fetchErr
}

// readFile reads one file of a module. The version is empty for the version list.
func (c *Client) readFile(ctx context.Context, e entry, path, version string, kind target.Kind, o cacheapi.Options) ([]byte, bool) {
	t, err := target.ForModule(path, kind)
	if version != "" {
		t, err = target.ForVersion(module.Version{Path: path, Version: version}, kind)
	}
	if err != nil {
		return nil, false
	}
	resp, fetchErr := c.fetchThroughCluster(ctx, e, t, o)
	if fetchErr != nil {
		return nil, false
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return data, err == nil
}

// fetchThroughCluster prefers o.ReadFile for an immutable file. A file that the cluster refuses, such as a purged one,
// is still read from e, because it determines e's latest version.
func (c *Client) fetchThroughCluster(ctx context.Context, e entry, t target.Target, o cacheapi.Options) (*Response, *cacheapi.Error) {
	if o.ReadFile != nil && t.Kind.Immutable() {
		if data, err := o.ReadFile(ctx, t); err == nil {
			return &Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: e.sourceName()}, nil
		}
	}
	return c.fetchEntry(ctx, e, t, Validators{}, o)
}
