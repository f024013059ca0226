// Package publish accepts module zips uploaded to PUT /-/publish/MODULE/@v/VERSION.zip.
//
// The client needs a token that may publish the module. The zip is buffered in a temporary file,
// so that it can be sent to another node if one fails. The status is 201 if the version was
// created, 200 if it exists with the same content, and 409 with the existing hash if the content
// differs. These responses list any omitted files, as text or, if the client accepts
// application/json, as a ringmod.v1.PublishResponse.
//
// Package publisher, on a node, decides whether the version is accepted.
package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/reply"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Prefix is the path prefix that a Handler serves. It cannot collide with a module path.
const Prefix = "/-/publish/"

const (
	readTimeout = time.Minute // between bytes of an upload
	maxUploads  = 32          // concurrent uploads
	maxLine     = 600         // bytes in a response line
	maxReason   = 1024        // bytes
	bufferSize  = 256 << 10   // bytes in the copy buffer
)

// Purges reports purged versions. *purge.Set implements it.
type Purges interface {
	CheckVersion(m module.Version) error
}

// Config configures a Handler.
type Config struct {
	Access *access.List // while it is nil or not enabled, publishing is disabled
	// Send forwards a version to a node. It is required.
	Send func(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error)
	// CheckPrivate, if set, is called before Send for a module that the client treats as private.
	// An error refuses the version.
	CheckPrivate func(ctx context.Context, path string) error
	// Purges, if set, rejects purged versions before they are uploaded.
	Purges Purges
	// Logger, if set, records published and rejected versions.
	Logger *slog.Logger
}

// Handler is an http.Handler for the paths below Prefix.
type Handler struct {
	cfg     Config
	authz   authz.Authorizer
	slots   chan struct{}
	refused chan struct{} // slots for draining rejected uploads
}

// New returns a Handler. It does no I/O.
func New(cfg Config) *Handler {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Handler{
		cfg: cfg, authz: authz.Authorizer{Tokens: cfg.Access, Purged: cfg.checkPurged},
		slots: make(chan struct{}, maxUploads), refused: make(chan struct{}, maxUploads),
	}
}

// response is the status and text for a client.
type response struct {
	status int
	text   string
}

// ServeHTTP publishes one version.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	t, by, refused := h.validate(w, r)
	if refused != nil {
		h.drain(w, r)
		if refused.status == http.StatusUnauthorized {
			w.Header().Set("Www-Authenticate", `Basic realm="ringmod"`)
		}
		reply.Write(w, r, refused.status, textfmt.Line(refused.text, maxLine))
		return
	}
	resp, a := h.take(w, r, t, by)
	if resp != nil && strings.Contains(r.Header.Get("Accept"), "application/json") {
		if body, err := (protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}).Marshal(resp); err == nil {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("X-Content-Type-Options", "nosniff")
			w.Header().Set("Cache-Control", "no-store")
			w.WriteHeader(a.status)
			_, _ = w.Write(body)
			return
		}
	}
	lines := append([]string{textfmt.Line(a.text, maxLine)}, modpack.Lines(resp)...)
	reply.Write(w, r, a.status, strings.Join(lines, "\n"))
}

// drain discards the rest of a rejected upload. A proxy such as nginx sends the whole body before it reads
// the response, and would otherwise report 502. A client that waits for '100 Continue' sends nothing.
func (h *Handler) drain(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Expect") != "" || r.ContentLength > modzip.MaxZipFile {
		return
	}
	if work.TrySend(h.refused, struct{}{}) {
		defer func() { <-h.refused }()
		_, _ = io.CopyN(io.Discard, newSteady(w, r), modzip.MaxZipFile)
	}
}

// validate returns the version and uploader of a request, or the response that refuses it before its upload.
func (h *Handler) validate(w http.ResponseWriter, r *http.Request) (t target.Target, by wire.Uploader, refused *response) {
	if strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		return t, by, &response{http.StatusUnsupportedMediaType, "send the zip as the request body, not as a form: use 'curl --upload-file FILE'"}
	}
	if r.Method != http.MethodPut {
		w.Header().Set("Allow", http.MethodPut)
		return t, by, &response{http.StatusMethodNotAllowed, "method not allowed: upload the zip with PUT"}
	}
	_, name, _ := strings.Cut(r.URL.Path, Prefix)
	t, err := target.Parse(name)
	if err != nil || t.Kind != target.Zip {
		return t, by, &response{http.StatusBadRequest, misnamed(name)}
	}
	d := h.authz.Authorize(r.Context(), &authz.Request{Action: authz.Publish, Client: authz.Client{Header: r.Header}, Object: name})
	if d.Err != nil {
		denied := h.denial(r, t, d)
		return t, by, &denied
	}
	if r.ContentLength > modzip.MaxZipFile {
		return t, by, &tooLarge
	}
	reason := textfmt.Line(r.URL.Query().Get("reason"), maxReason)
	return t, wire.Uploader{Name: d.Reader, ID: cmp.Or(d.Publisher, "token:"+d.Reader), Reason: reason}, nil
}

// misnamed explains why name is not the path of a zip.
func misnamed(name string) string {
	path, file, _ := strings.Cut(name, "/@v/")
	if version, isZip := strings.CutSuffix(file, ".zip"); isZip {
		n, err := modname.Parse(path + "@" + version)
		if err == nil {
			err = n.Canonical()
		}
		if err != nil {
			return err.Error()
		}
	}
	return "path must be " + Prefix + "MODULE/@v/VERSION.zip, with uppercase letters escaped as in GOPROXY (!x for X)"
}

// denial returns the response to a request that Authorize rejected.
func (h *Handler) denial(r *http.Request, t target.Target, d authz.Decision) response {
	_, password, basic := r.BasicAuth()
	_, invalid := errors.AsType[*authz.InvalidTokenError](d.Err)
	switch {
	case invalid:
		return response{http.StatusUnauthorized, d.Err.Error()}
	case errors.Is(d.Err, authz.ErrNoTokenFile):
		return response{http.StatusForbidden, "publishing is disabled: the gateway has no --auth-file"}
	case errors.Is(d.Err, authz.ErrForbidden):
		h.cfg.Logger.WarnContext(r.Context(), "publish denied: token lacks permission", "reader", d.Reader, "module", t.Path)
		return response{http.StatusForbidden, fmt.Sprintf("token %s may not publish %s: add publish=%s to its line in --auth-file", d.Reader, t.Path, t.Path)}
	case errors.Is(d.Err, authz.ErrUnknownToken) && (!basic || password != ""): // an unset variable leaves the password empty
		return response{http.StatusUnauthorized, "unknown token: use a token from the gateway's --auth-file"}
	case errors.Is(d.Err, authz.ErrUnknownToken), errors.Is(d.Err, authz.ErrNoToken):
		return response{http.StatusUnauthorized, "publishing requires a token: send it as the password, for example with 'curl --user token:TOKEN'"}
	default:
		return refusal(t, d.Err)
	}
}

// checkPurged adapts Config.Purges to authz.Authorizer.
func (cfg Config) checkPurged(object string) error {
	t, err := target.Parse(object)
	if err != nil || cfg.Purges == nil {
		return err
	}
	return cfg.Purges.CheckVersion(t.Module())
}

var tooLarge = response{http.StatusRequestEntityTooLarge, "zip exceeds the go command's limit of 500 MiB"}

// take receives the zip and passes it on. The response is nil if no node accepted the zip.
func (h *Handler) take(w http.ResponseWriter, r *http.Request, t target.Target, by wire.Uploader) (*ringmodv1.PublishResponse, response) {
	if !work.TrySend(h.slots, struct{}{}) {
		return nil, response{http.StatusServiceUnavailable, "too many concurrent uploads; try again in 5 s"}
	}
	defer func() { <-h.slots }()
	file, err := sysfile.CreateUnlinked("", "ringmod-publish-*")
	if err != nil {
		return nil, h.full(r, err)
	}
	defer func() { _ = file.Close() }()
	body := newSteady(w, r)
	size, err := io.CopyBuffer(struct{ io.Writer }{file}, body, make([]byte, bufferSize)) // os.File.ReadFrom would copy 32 KiB at a time
	if _, long := errors.AsType[*http.MaxBytesError](err); long {
		return nil, tooLarge
	}
	if body.err != nil {
		return nil, response{http.StatusBadRequest, "incomplete upload"}
	}
	if err != nil {
		return nil, h.full(r, err)
	}
	_ = body.control.SetReadDeadline(time.Time{})
	resp, err := h.send(r, t.Module(), by, file, size)
	log := h.cfg.Logger.With("module", t.Path, "version", t.Version, "reader", by.Name, "remote", r.RemoteAddr)
	if err != nil {
		log.WarnContext(r.Context(), "publish failed", "err", err)
		return nil, refusal(t, err)
	}
	log.InfoContext(r.Context(), "publish request completed", "outcome", resp.GetOutcome().String(), "h1", resp.GetH1())
	return resp, outcome(t, resp)
}

// send forwards the zip that r has uploaded to a node.
func (h *Handler) send(r *http.Request, m module.Version, by wire.Uploader, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	if h.cfg.CheckPrivate != nil && r.Header.Get(privacy.Header) == "true" {
		if err := h.cfg.CheckPrivate(r.Context(), m.Path); err != nil {
			return nil, err
		}
	}
	return h.cfg.Send(wire.WithUploader(r.Context(), by), m, zip, size)
}

// full returns the response for a failed write to the temporary file.
func (h *Handler) full(r *http.Request, err error) response {
	h.cfg.Logger.ErrorContext(r.Context(), "cannot write upload to a temporary file", "err", sysfile.TempDirError(err))
	return response{http.StatusServiceUnavailable, "on the gateway, " + sysfile.ErrTempDir.Error()}
}

// steady reads a request body, and fails if the client stalls.
type steady struct {
	from    io.Reader
	control *http.ResponseController
	err     error // other than its end
}

func newSteady(w http.ResponseWriter, r *http.Request) *steady {
	return &steady{from: http.MaxBytesReader(w, r.Body, modzip.MaxZipFile), control: http.NewResponseController(w)}
}

func (s *steady) Read(p []byte) (int, error) {
	_ = s.control.SetReadDeadline(time.Now().Add(readTimeout)) // a writer without deadlines is a test's
	n, err := s.from.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}

func outcome(t target.Target, resp *ringmodv1.PublishResponse) response {
	switch resp.GetOutcome() {
	case ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED:
		return response{http.StatusCreated, t.Module().String() + " is published: " + resp.GetH1()}
	case ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD:
		return response{http.StatusOK, t.Module().String() + " is already published with the same content: " + resp.GetH1()}
	default:
		return response{http.StatusConflict, t.Module().String() + " already exists with different content, and versions are immutable: " + resp.GetH1() + "; publish a new version"}
	}
}

// refusal returns the response for a version that was not published.
func refusal(t target.Target, err error) response {
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok {
		return response{http.StatusServiceUnavailable, t.Module().String() + ": no node could publish it; try again in 5 s"}
	}
	text := t.Module().String() + ": " + cmp.Or(e.Text, e.Error())
	switch e.Reason {
	case cacheapi.Malformed:
		return response{http.StatusUnprocessableEntity, text}
	case cacheapi.Denied:
		return response{http.StatusForbidden, text}
	case cacheapi.Purged:
		return response{http.StatusGone, text}
	default:
		return response{http.StatusServiceUnavailable, text + "; try again in " + strconv.Itoa(cmp.Or(int(e.RetryAfter/time.Second), 5)) + " s"}
	}
}
