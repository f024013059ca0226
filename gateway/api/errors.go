package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	codeInvalid  = "invalid_argument"
	codeNotFound = "not_found"

	statusClientGone = 499 // as in the gateway's log and metrics
	maxMessage       = 1 << 10
)

var errBusy = &apiError{http.StatusServiceUnavailable, "resource_exhausted", "too many concurrent inventory queries: retry in a few seconds"}

// apiError is an error response.
type apiError struct {
	status        int
	code, message string
}

func (e *apiError) Error() string { return e.message }

func invalid(format string, args ...any) error {
	return &apiError{http.StatusBadRequest, codeInvalid, fmt.Sprintf(format, args...)}
}

// responseFor returns the response for an *apiError or an error of Client.
func responseFor(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	s := status.Convert(err)
	switch s.Code() {
	case codes.InvalidArgument:
		return &apiError{http.StatusBadRequest, codeInvalid, s.Message()}
	case codes.PermissionDenied:
		return &apiError{http.StatusForbidden, "permission_denied", s.Message()}
	case codes.NotFound:
		return &apiError{http.StatusNotFound, codeNotFound, s.Message()}
	case codes.FailedPrecondition:
		return &apiError{http.StatusServiceUnavailable, "failed_precondition", s.Message()}
	case codes.Unavailable:
		return &apiError{http.StatusServiceUnavailable, "unavailable", s.Message()}
	case codes.Canceled:
		return &apiError{statusClientGone, "canceled", "the client canceled the request"}
	default:
		return &apiError{http.StatusInternalServerError, "internal", "internal error"}
	}
}

func writeError(w http.ResponseWriter, r *http.Request, err error) {
	e := responseFor(err)
	if e.status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "5")
	}
	if r.ContentLength != 0 && r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close") // the body may not have been read
	}
	body, _ := json.Marshal(map[string]map[string]string{"error": {"code": e.code, "message": textfmt.Line(e.message, maxMessage)}})
	write(w, r, e.status, body)
}
