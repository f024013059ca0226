package direct

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/retryafter"
)

// httpTraceEnv makes git write the headers of its HTTP exchanges to a file, because its errors omit Retry-After.
func httpTraceEnv(file string) []string {
	return []string{"GIT_TRACE_CURL=" + file, "GIT_TRACE_CURL_NO_DATA=1"}
}

// applyHTTPTrace makes e a throttling error if the last response in git's trace is one.
func (e *hostError) applyHTTPTrace(file string) {
	trace, err := os.Open(file)
	if err != nil { // git has not used HTTP
		return
	}
	defer trace.Close() //nolint:errcheck // read-only file
	e.applyRetryAfter(lastResponse(trace))
}

// lastResponse returns the status and the Retry-After value of the last response in git's HTTP trace.
func lastResponse(trace io.Reader) (status int, retryAfter string) {
	for lines := bufio.NewScanner(trace); lines.Scan(); {
		_, header, isHeader := strings.Cut(lines.Text(), "<= Recv header: ")
		name, value, _ := strings.Cut(header, ":")
		switch fields := strings.Fields(header); {
		case !isHeader:
		case len(fields) > 1 && strings.HasPrefix(fields[0], "HTTP/"):
			status, _ = strconv.Atoi(fields[1])
			retryAfter = ""
		case strings.EqualFold(name, "Retry-After"):
			retryAfter = strings.TrimSpace(value)
		}
	}
	return status, retryAfter
}

// applyRetryAfter makes e a throttling error if a response with this status and Retry-After value is one.
func (e *hostError) applyRetryAfter(status int, value string) {
	if delay, throttles := retryafter.Throttles(status, value); throttles {
		e.verdict = verdict{reason: cacheapi.Busy, pattern: e.pattern, matched: strconv.Itoa(status) + " " + http.StatusText(status)}
		e.retryAfter = delay
	}
}
